package hive_test

import (
	"testing"

	"compactor/internal/testing/catalogtest"
	"compactor/internal/testing/testenv"
)

func TestMain(m *testing.M) {
	testenv.Main(m)
}

func TestConformance(t *testing.T) {
	for name, start := range map[string]func(*testing.T) catalogtest.Backend{
		"Hive": hiveBackend,
		"Hive without locks": func(t *testing.T) catalogtest.Backend {
			b := hiveBackend(t)
			b.Options.Catalog.Properties = map[string]string{"iceberg.engine.hive.lock-enabled": "false"}
			return b
		},
	} {
		t.Run(name, func(t *testing.T) { catalogtest.RunConformance(t, start) })
	}
}

func hiveBackend(t *testing.T) catalogtest.Backend {
	server := testenv.SharedHiveMetastore(t)
	proxy := newThriftProxy(t, server.Addr)
	return catalogtest.Backend{
		Options: hiveOptions(proxy.uri, t.TempDir()), Namespace: server.Namespace,
		LoseRequest:  func() { proxy.handleOnce(hiveAlter, loseThriftRequest) },
		LoseResponse: func() { proxy.handleOnce(hiveAlter, loseThriftResponse) },
	}
}
