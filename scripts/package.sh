#!/usr/bin/env bash
# Installs or archives a compactor binary with its shell completions and license. An archive has the
# layout of an installation, so unpacking it into a prefix installs compactor.
#
#   scripts/package.sh install BINARY PREFIX
#   scripts/package.sh archive BINARY FILE.tar.gz
set -euo pipefail
# shellcheck source=scripts/lib.sh
. "$(dirname "$0")/lib.sh"
umask 022

# install_file MODE SOURCE TARGET is "install -D", which macOS lacks.
install_file() {
	if ! { mkdir -p "${3%/*}" && install -m "$1" "$2" "$3"; }; then
		die "could not install $3; set PREFIX to a writable directory or use sudo"
	fi
}

install_tree() {
	local binary=$1 prefix=$2 completion=$root/cmd/compactor/completion/compactor
	install_file 755 "$binary" "$prefix/bin/compactor"
	install_file 644 "$completion.bash" "$prefix/share/bash-completion/completions/compactor"
	install_file 644 "$completion.zsh" "$prefix/share/zsh/site-functions/_compactor"
	install_file 644 "$completion.fish" "$prefix/share/fish/vendor_completions.d/compactor.fish"
	install_file 644 "$root/LICENSE" "$prefix/share/doc/compactor/LICENSE"
}

archive() {
	local binary=$1 file=$2 tar
	tar=$(command -v gtar || command -v tar)
	[[ $("$tar" --version) == *GNU* ]] || die "please install GNU tar"

	staging=$(mktemp -d)
	trap 'rm -rf "$staging"' EXIT
	install_tree "$binary" "$staging/$(basename "$file" .tar.gz)"

	# A fixed order, owner and time make the archive reproducible. It has no directory entries,
	# which would change the permissions of existing directories in the prefix.
	(cd "$staging" && find -- * -type f | LC_ALL=C sort |
		"$tar" -cf - --format=ustar --owner=0 --group=0 --numeric-owner --mtime=2000-01-01T00:00Z -T -) | gzip -n >"$file"
}

case $#:${1:-} in
3:install) install_tree "$2" "$3" ;;
3:archive) archive "$2" "$3" ;;
*) die "usage: scripts/package.sh install BINARY PREFIX, or archive BINARY FILE.tar.gz" ;;
esac
