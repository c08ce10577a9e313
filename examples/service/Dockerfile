FROM node:26-slim
WORKDIR /service
COPY . .
RUN npm install --omit=dev
# Each container keeps its data here, on a volume.
RUN mkdir /data && chown node /data
USER node
ENV NODE_ENV=production HOST=0.0.0.0 PORT=3000 RAFT_KV_DATA_DIR=/data
EXPOSE 3000
HEALTHCHECK --start-period=30s CMD ["node", "-e", "fetch(`http://127.0.0.1:${process.env.PORT}/readyz`).then(({ ok }) => process.exit(ok ? 0 : 1), () => process.exit(1))"]
# Run Node.js directly: a wrapping shell may not forward SIGTERM.
CMD ["node", "service.ts"]
