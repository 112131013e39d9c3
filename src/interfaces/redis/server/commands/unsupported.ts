/** Commands of Redis that KeyMesh does not have, each with what to do instead. */
export const UNSUPPORTED_COMMANDS: ReadonlyMap<string, string> = new Map(
  Object.entries({
    'bgrewriteaof bgsave': 'writes are always durable, and "keymesh backup" saves a copy',
    'failover psync replconf replicaof slaveof sync': 'KeyMesh replicates and fails over by itself',
    'debug latency': 'see the metrics and the log of the node',
    migrate: 'use "keymesh import"',
    monitor: 'use "keymesh watch" or the audit log',
    shutdown: 'send SIGTERM to the node'
  }).flatMap(([names, advice]) => names.split(' ').map((name) => [name, advice]))
)
