#!/usr/bin/env bash
# Makes the base image that the Dockerfile names, where buildah has none and may not pull: Debian with node and npm from the npm registry.
set -euo pipefail
name=docker.io/library/node:24-slim
buildah() { command buildah --storage-driver vfs "$@"; }
buildah inspect --type image "$name" >/dev/null 2>&1 && exit 0
dir=$(mktemp -d)
trap 'rm -rf "$dir"' EXIT
mirror=$(cat /etc/apt/sources.list.d/*.sources 2>/dev/null | awk '/^URIs:/ {print $2; exit}')
debootstrap --variant=minbase --include=ca-certificates bookworm "$dir/root" ${mirror:+"$mirror"} >"$dir/log" 2>&1 || { tail -n 5 "$dir/log" >&2; exit 1; }
npm install --prefix "$dir/npm" --no-audit --no-fund --loglevel=error node@24 npm@11 >/dev/null
local=$dir/root/usr/local
cp "$(readlink -f "$dir/npm/node_modules/node/bin/node")" "$local/bin/node"
mkdir -p "$local/lib/node_modules" "$local/etc"
cp -r "$dir/npm/node_modules/npm" "$local/lib/node_modules/"
ln -s ../lib/node_modules/npm/bin/npm-cli.js "$local/bin/npm"
# What this machine trusts, for registries behind a proxy.
cp /etc/ssl/certs/ca-certificates.crt "$dir/root/etc/ssl/certs/"
echo 'cafile=/etc/ssl/certs/ca-certificates.crt' >"$local/etc/npmrc"
container=$(buildah from scratch)
buildah copy -q "$container" "$dir/root" / >/dev/null
buildah config --env PATH=/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin "$container"
buildah commit -q --rm "$container" "$name" >/dev/null
