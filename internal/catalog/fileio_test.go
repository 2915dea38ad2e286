package catalog

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/apache/iceberg-go"
	"github.com/apache/iceberg-go/table"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"compactor/internal/store"
	"compactor/internal/store/backends"
)

// vendingCatalog is a fake catalog that vends a new token on every LoadTable call.
type vendingCatalog struct {
	Backend

	tableUUID   uuid.UUID
	unavailable bool
	loads       int
	config      func(token string, expiresAt time.Time) map[string]string
}

func (*vendingCatalog) IsMetastore() bool { return false }

func (v *vendingCatalog) LoadTable(_ context.Context, ident table.Identifier) (*table.Table, store.Config, error) {
	if v.unavailable {
		return nil, nil, errors.New("catalog unavailable")
	}

	v.loads++
	props, at := v.config(fmt.Sprint(v.loads), time.Now().Add(time.Hour)), "gs://b/t/metadata/v1.metadata.json"
	meta, err := table.NewMetadataWithUUID(iceberg.NewSchema(0), nil, table.UnsortedSortOrder, "gs://b/t", nil, v.tableUUID)
	return table.New(ident, meta, at, nil, nil), store.Config{"": props}, err
}

func TestVendedTokens_RenewedFromTableConfig(t *testing.T) {
	ms := func(at time.Time) string { return strconv.FormatInt(at.UnixMilli(), 10) }
	for name, c := range map[string]struct {
		key    string
		config func(token string, expiresAt time.Time) map[string]string
	}{
		"Google": {"gcs.oauth2.token", func(token string, expiresAt time.Time) map[string]string {
			return map[string]string{"gcs.oauth2.token": token, "gcs.oauth2.token-expires-at": ms(expiresAt)}
		}},
		"Google without expiration": {"gcs.oauth2.token", func(token string, _ time.Time) map[string]string {
			return map[string]string{"gcs.oauth2.token": token}
		}},
		"Azure": {"adls.sas-token.a", func(token string, expiresAt time.Time) map[string]string {
			return map[string]string{"adls.sas-token.a": token, "adls.sas-token-expires-at-ms.a": ms(expiresAt)}
		}},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				files, err := backends.New(store.Options{})
				require.NoError(t, err)
				fake := &vendingCatalog{tableUUID: uuid.New(), config: c.config}
				cat := &Catalog{backend: fake, store: files}
				tbl, err := cat.LoadTable(t.Context(), table.Identifier{"n", "t"})
				require.NoError(t, err)
				token := func() string {
					f, err := tbl.FS(t.Context())
					require.NoError(t, err)
					return f.(*store.FS).Properties()[c.key]
				}

				<-time.After(54 * time.Minute)
				require.Equal(t, "1", token())

				<-time.After(2 * time.Minute)
				fake.unavailable = true
				require.Equal(t, "1", token(), "the old token is still valid")

				fake.unavailable = false
				require.Equal(t, "2", token())
				require.Equal(t, "2", token())
				require.Equal(t, 2, fake.loads)

				<-time.After(56 * time.Minute)
				fake.tableUUID = uuid.New()
				require.Equal(t, "2", token(), "the token of a table that took the name is not used")
			})
		})
	}
}
