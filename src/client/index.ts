export {
  ConflictError,
  KeyMeshError,
  LockedError,
  OutOfBoundsError,
  UndecodableError,
  UnknownOutcomeError
} from '../base/protocol/errors.ts'
export type {
  CallOptions,
  Change,
  Check,
  Codec,
  Condition,
  ConnectOptions,
  Consistency,
  Counted,
  CounterOptions,
  Deleted,
  DeleteOptions,
  Entry,
  Fence,
  GetOptions,
  IncrementOptions,
  Key,
  KeyEntry,
  KeyMesh,
  KeyOptions,
  Lock,
  LockOptions,
  LockStatus,
  Multiaddr,
  Op,
  PutOptions,
  Range,
  ReadOptions,
  RedisDatabase,
  ResultOf,
  Runtime,
  ScanOptions,
  TouchOptions,
  Tx,
  TxnOp,
  TxnResult,
  TxScanOptions,
  Watching,
  WatchOptions,
  Written
} from './api.ts'
export { bytes, json, text } from './codecs.ts'
export { connect } from './connect.ts'
export { type HoldOptions, hold } from './hold.ts'
export { type Locks, lockAll } from './locks.ts'
export { msgpack } from './msgpack.ts'
export { partitionOf, placementHash } from './placement.ts'
export type { RedisEntry, RedisFields, RedisText, RedisValue } from './redis/value-types.ts'
