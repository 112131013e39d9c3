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
  Page,
  PageOptions,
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
} from './api/api.ts'
export type { BatchContents, ChangeBatch, ChangesOptions, KeyMetadata } from './api/changes-api.ts'
export type {
  Bounds,
  CallOptions,
  Codec,
  Entry,
  Key,
  KeyEntry,
  Range,
  TxScanOptions
} from './api/key-api.ts'
export type { ConnectionState, LivePrefixOptions, LiveState, Subscribable } from './api/live-api.ts'
export type { Mirror, MirrorChanges, MirrorOptions } from './api/mirror-api.ts'
export type { KeyMeshReader } from './api/reader-api.ts'
export type { Snapshot, SnapshotOptions, SnapshotScanOptions } from './api/snapshot-api.ts'
export type {
  Change,
  InitialWatchOptions,
  KeyEvent,
  WatchEvent,
  Watching,
  WatchOptions
} from './api/watch-api.ts'
export { hasCode } from './calls/promises.ts'
export type { CallTrace, ConnectionEvent } from './calls/tracing.ts'
export { bytes, json, text } from './codecs/codecs.ts'
export { msgpack } from './codecs/msgpack.ts'
export {
  type ClientOptions,
  type ConnectOptions,
  connect,
  connectReader,
  createClient,
  createReader
} from './connect.ts'
export { partitionOf, placementHash } from './keys/placement.ts'
export { type HoldOptions, hold } from './locks/hold.ts'
export { type Locks, lockAll } from './locks/locks.ts'
export type { RedisEntry, RedisFields, RedisText, RedisValue } from './redis/value-types.ts'
export { liveConnection, refreshToken } from './watches/connection.ts'
export { liveKey, livePrefix } from './watches/live-keys.ts'
export { mirror } from './watches/mirror.ts'
