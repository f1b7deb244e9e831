# syntax=docker/dockerfile:1
# Two stages: the bundle is built with the development packages; the image holds the bundle and koffi's binary, nothing else of npm.
FROM node:24-slim AS build
WORKDIR /src
COPY package.json package-lock.json ./
COPY bundled/package.json bundled/
# --ignore-scripts: `prepare` would build, and the sources come in a later layer.
RUN npm ci --include=dev --ignore-scripts --no-audit --no-fund
COPY scripts/build.mjs scripts/node-version.cjs scripts/
COPY src src
# For `ringfence version`, which says "unknown" without it: --build-arg RINGFENCE_COMMIT=$(git rev-parse HEAD)
ARG RINGFENCE_COMMIT
RUN node scripts/build.mjs \
 && mkdir -p /out/node_modules/@koromix \
 && cp -r dist package.json /out/ \
 && cp -r node_modules/koffi /out/node_modules/ \
 && cp -r node_modules/@koromix/koffi-linux-* /out/node_modules/@koromix/

FROM node:24-slim
# One image for both uses. File capabilities are how Kubernetes lets a user that is not root have any; "p" alone means that a program starts where the
# container was given fewer of them.
# - A sidecar: uid 7946 runs `ringfence run` with NET_RAW. nft, ip and iptables (to see a host's legacy rules) serve `ringfence intercept`, which runs
#   once, as an init container with NET_ADMIN.
# - A gateway on the node: SYS_ADMIN lets node enter the network namespaces of pods. `ringfence-rights`, a copy of setpriv, hands the other two to single
#   tools, so that node itself works without them.
# - Before Linux 5.17 both need NET_ADMIN to mark their sockets. node makes it effective only there.
RUN apt-get update -qq \
 && apt-get install -y -qq --no-install-recommends nftables iproute2 iptables libcap2-bin \
 && rm -rf /var/lib/apt/lists/* \
 && setcap cap_net_raw,cap_net_admin,cap_sys_admin+p /usr/local/bin/node \
 && cp /usr/bin/setpriv /usr/local/bin/ringfence-rights \
 && setcap cap_net_admin,cap_dac_read_search+p /usr/local/bin/ringfence-rights \
 && groupadd --gid 7946 ringfence \
 && useradd --uid 7946 --gid 7946 --no-create-home --shell /usr/sbin/nologin ringfence \
 && ln -s /opt/ringfence/dist/ringfence.js /usr/local/bin/ringfence
WORKDIR /opt/ringfence
COPY --from=build /out ./
COPY config config
COPY LICENSE ./
USER 7946:7946
EXPOSE 7946/tcp 7946/udp 9746/tcp
# A fence mostly waits. By their defaults node keeps 32 MB for new objects, and the C library a heap for each of a dozen threads.
ENV NODE_ENV=production \
    MALLOC_ARENA_MAX=2
HEALTHCHECK --interval=10s --timeout=3s --start-period=5s \
  CMD ["node", "-e", "fetch('http://127.0.0.1:9746/healthz').then(r => process.exit(r.ok ? 0 : 1), () => process.exit(1))"]
# As an argument, because a node with file capabilities does not read NODE_OPTIONS.
ENTRYPOINT ["node", "--max-semi-space-size=4", "/opt/ringfence/dist/ringfence.js"]
CMD ["run", "-c", "/etc/ringfence/ringfence.yaml"]
