# docker build -f cluster/deploy/Dockerfile -t keymesh .

FROM node:26-bookworm-slim AS archive
WORKDIR /source
COPY . .
# In a clone, this builds the release archive with the Node.js of this image. An unpacked archive
# is taken as it is.
RUN if [ -e bin/keymesh ]; then cp -a /source /archive; else \
  npm ci --ignore-scripts && npm run archive && mkdir /archive \
  && tar -xzf keymesh-*.tar.gz -C /archive --strip-components=1; fi

FROM debian:bookworm-slim
WORKDIR /keymesh
# Not cluster/deploy, which may have secrets.
COPY --from=archive /archive/libexec libexec
COPY --from=archive /archive/node_modules node_modules
COPY --from=archive /archive/dist dist
COPY --from=archive /archive/bin bin
COPY --from=archive /archive/package.json /archive/LICENSE ./
RUN ln -s /keymesh/bin/keymesh /usr/local/bin/keymesh && useradd --uid 1000 --create-home node \
  && install --directory --owner=node --group=node --mode=0700 /var/lib/keymesh /var/backups/keymesh

USER node
WORKDIR /var/lib/keymesh
VOLUME /var/lib/keymesh
ENV NODE_ENV=production \
    KEYMESH_DATA=/var/lib/keymesh \
    KEYMESH_LISTEN=0.0.0.0:7101 \
    KEYMESH_HTTP=0.0.0.0:8101 \
    KEYMESH_MONITOR=127.0.0.1:9101
EXPOSE 7101 7201 8101

# Checks liveness, not readiness: Swarm would kill nodes that are drained or waiting for peers.
# A node with a lot of data takes a while to start.
HEALTHCHECK --interval=10s --timeout=10s --retries=6 --start-period=10m CMD ["keymesh", "probe"]

# Exec form, so that the node receives SIGTERM. It transfers leadership and exits within 10 s.
ENTRYPOINT ["keymesh"]
CMD ["start"]
