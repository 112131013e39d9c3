import type { KeyMesh } from '../../client/api/api.ts'
import { checkVersion } from '../../client/calls/internals.ts'
import type { Emitter, EmitterOptions, Persistence, PersistenceOptions } from './api.ts'
import { ClusterEmitter } from './emitter.ts'
import { ClusterPersistence } from './persistence.ts'

export type {
  Emitter,
  EmitterOptions,
  Listener,
  Message,
  Persistence,
  PersistenceOptions
} from './api.ts'

/**
 * Returns the `mq` option for one aedes broker. It passes messages between the brokers.
 * @example
 * const broker = await Aedes.createBroker({ mq: emitter(kv), persistence: persistence(kv) })
 */
export function emitter<V>(kv: KeyMesh<V>, options: EmitterOptions = {}): Emitter {
  checkVersion(kv, 'client')
  return new ClusterEmitter(kv, options)
}

/**
 * Returns the `persistence` option for one aedes broker. It stores sessions, retained messages and
 * wills, so that a client can continue at any broker.
 */
export function persistence<V>(kv: KeyMesh<V>, options: PersistenceOptions = {}): Persistence {
  checkVersion(kv, 'client')
  return new ClusterPersistence(kv, options)
}
