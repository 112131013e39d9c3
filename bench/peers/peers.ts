import { etcd } from './etcd.ts'
import { nats } from './nats.ts'
import { redis } from './redis.ts'
import { zookeeper } from './zookeeper.ts'

export const PEERS = { etcd, zookeeper, nats, redis }

export type PeerName = keyof typeof PEERS
