# docker build -f cluster/deploy/Dockerfile -t keymesh .

FROM node:24-bookworm-slim AS build
WORKDIR /keymesh
COPY package.json package-lock.json .npmrc ./
COPY scripts scripts
# Native addons are prebuilt, so no install scripts are needed.
RUN npm ci --ignore-scripts
COPY tsconfig.json tsconfig.build.json ./
COPY src src
RUN npm run build && npm prune --omit=dev --ignore-scripts

FROM node:24-bookworm-slim
WORKDIR /keymesh
COPY --from=build /keymesh/node_modules node_modules
COPY --from=build /keymesh/dist dist
COPY bin bin
COPY package.json LICENSE ./
RUN ln -s /keymesh/bin/keymesh.js /usr/local/bin/keymesh \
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
