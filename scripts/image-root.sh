#!/usr/bin/env bash
# Usage: image-root.sh ROOT FILE...
# Builds a minimal root file system in ROOT from the Debian system that it runs on (see the Dockerfile). ROOT gets each
# FILE, the shared libraries that these load, and the dpkg records and copyright files of the packages that own them.
set -euo pipefail
root=$1
shift

# Copies a file to the same path in ROOT. A symbolic link becomes a copy of its target.
add() {
  mkdir -p "$root$(dirname "$1")"
  cp --dereference --preserve=mode "$1" "$root$1"
}

# Prints the package that owns a file. dpkg may know the file by its path without /usr.
package_of() {
  local path
  path=$(realpath "$1")
  [[ $path == /usr/local/* ]] || dpkg-query --search "*${path#/usr}" | cut -d: -f1
}

mkdir -p "$root"/{etc,run,usr,var/lib/dpkg}
mkdir -m 1777 "$root/tmp"
for link in /bin /sbin /lib* /var/run; do
  mkdir -p "$root$(realpath "$link")"
  cp --no-dereference "$link" "$root$link"
done

# ldd fails for the files that are not programs or libraries.
libraries=$({ ldd "$@" 2>/dev/null || true; } | grep -oP '/\S+(?= \(0x)' | sort -u)
# Scanners identify the distribution by the first two files. Copyright files refer to the common licenses.
files=("$@" $libraries /etc/os-release /etc/debian_version /usr/share/common-licenses/*)
for file in "${files[@]}"; do add "$file"; done

packages=$(for file in "${files[@]}"; do package_of "$file" || exit; done | sort -u)
dpkg-query --status $packages >"$root/var/lib/dpkg/status"
for package in $packages; do add "/usr/share/doc/$package/copyright"; done
