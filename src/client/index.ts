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
  Check,
  Cleared,
  ClearOptions,
  Condition,
  Consistency,
  Counted,
  CounterOptions,
  CountOptions,
  Deleted,
  DeleteOptions,
  ExpiryOptions,
  Fence,
  GetOptions,
  IncrementOptions,
  KeyMesh,
  KeyOptions,
  LeasedPutOptions,
  Lock,
  LockOptions,
  LockStatus,
  Multiaddr,
  Op,
  PutOptions,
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
  Written
} from './api.ts'
export type { BatchContents, ChangeBatch, ChangesOptions, KeyMetadata } from './changes-api.ts'
export { bytes, json, text } from './codecs.ts'
export {
  type ClientOptions,
  type ConnectOptions,
  connect,
  connectReader,
  createClient,
  createReader
} from './connect.ts'
export { liveConnection, refreshToken } from './connection.ts'
export { type HoldOptions, hold } from './hold.ts'
export type {
  Bounds,
  CallOptions,
  Codec,
  Entry,
  Key,
  KeyEntry,
  Range,
  TxScanOptions
} from './key-api.ts'
export type { ConnectionState, LivePrefixOptions, LiveState, Subscribable } from './live-api.ts'
export { liveKey, livePrefix } from './live-keys.ts'
export { type Locks, lockAll } from './locks.ts'
export { mirror } from './mirror.ts'
export type { Mirror, MirrorChanges, MirrorOptions } from './mirror-api.ts'
export { msgpack } from './msgpack.ts'
export { partitionOf, placementHash } from './placement.ts'
export { hasCode } from './promises.ts'
export type { KeyMeshReader } from './reader-api.ts'
export type { RedisEntry, RedisFields, RedisText, RedisValue } from './redis/value-types.ts'
export type { Snapshot, SnapshotOptions, SnapshotScanOptions } from './snapshot-api.ts'
export type { CallTrace, ConnectionEvent } from './tracing.ts'
export type {
  Change,
  InitialWatchOptions,
  KeyEvent,
  WatchEvent,
  Watching,
  WatchOptions
} from './watch-api.ts'
