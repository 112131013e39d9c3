export {
  type Code,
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
  Cleared,
  ClearOptions,
  Codec,
  Condition,
  Consistency,
  Counted,
  CounterOptions,
  CountOptions,
  Deleted,
  DeleteOptions,
  Entry,
  Fence,
  GetOptions,
  IncrementOptions,
  InitialWatchOptions,
  Key,
  KeyEntry,
  KeyMesh,
  KeyOptions,
  LeasedPutOptions,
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
  TransactionOptions,
  Tx,
  TxnOp,
  TxnResult,
  TxScanOptions,
  WatchEvent,
  Watching,
  WatchOptions,
  Written
} from './api.ts'
export { bytes, json, text } from './codecs.ts'
export { type ConnectOptions, connect } from './connect.ts'
export { type HoldOptions, hold } from './hold.ts'
export { type Locks, lockAll } from './locks.ts'
export { mirror } from './mirror.ts'
export type { Mirror, MirrorChanges, MirrorOptions } from './mirror-api.ts'
export { msgpack } from './msgpack.ts'
export { partitionOf, placementHash } from './placement.ts'
export { hasCode } from './promises.ts'
export type { RedisEntry, RedisFields, RedisText, RedisValue } from './redis/value-types.ts'
export type { CallTrace, ConnectionEvent } from './tracing.ts'
