package claim

import (
	"fmt"
	"slices"
	"syscall"

	"github.com/prometheus/procfs"
	"golang.org/x/sys/unix"
)

// fuseMagic is the type that statfs(2) reports for all FUSE file systems.
const fuseMagic = 0x65735546

// networkFileSystemName returns the name of the network file system with the given statfs(2) type, or "". The
// numbers come from linux/magic.h and the file systems' sources.
func networkFileSystemName(magic int64) string {
	switch uint32(magic) {
	case 0x6969:
		return "nfs"
	case 0x517b, 0xff534d42, 0xfe534d42:
		return "smb"
	case 0x01021997:
		return "9p"
	case 0x00c36400:
		return "ceph"
	case 0x5346414f, 0x6b414653:
		return "afs"
	case 0x73757245:
		return "coda"
	case 0x564c:
		return "ncp"
	case 0x0bd00bd0:
		return "lustre"
	case 0x01161970:
		return "gfs2"
	case 0x7461636f:
		return "ocfs2"
	case 0x47504653:
		return "gpfs"
	case 0x19830326:
		return "beegfs"
	case 0x786f4256:
		return "vboxsf"
	}
	return ""
}

// networkFileSystem returns the name of the network file system that holds dir, or "" if dir is on no known network
// file system. FUSE counts as local only on a block device, because other backing stores are unknown.
func networkFileSystem(dir string) (string, error) {
	var st syscall.Statfs_t
	if err := syscall.Statfs(dir, &st); err != nil {
		return "", fmt.Errorf("statfs %s: %w", dir, err)
	}
	if int64(st.Type) != fuseMagic { //nolint:unconvert // The field's type differs between architectures.
		return networkFileSystemName(int64(st.Type)), nil //nolint:unconvert // The field's type differs between architectures.
	}
	name, err := mountType(dir)
	if err != nil || name == "fuseblk" {
		return "", err
	}
	return name, nil
}

// mountType returns the type of the file system that holds dir, such as "fuseblk", from the kernel's list of mounts.
func mountType(dir string) (string, error) {
	var st unix.Stat_t
	if err := unix.Stat(dir, &st); err != nil {
		return "", fmt.Errorf("stat %s: %w", dir, err)
	}
	mounts, err := procfs.GetMounts()
	if err != nil {
		return "", fmt.Errorf("read mounts: %w", err)
	}
	device := fmt.Sprintf("%d:%d", unix.Major(st.Dev), unix.Minor(st.Dev))
	i := slices.IndexFunc(mounts, func(m *procfs.MountInfo) bool { return m.MajorMinorVer == device })
	if i < 0 {
		return "", fmt.Errorf("no mount found for %s", dir)
	}
	return mounts[i].FSType, nil
}
