/// <reference lib="esnext.disposable" preserve="true" />

import type { KeyMesh } from './api.ts'
import type { Codec, Key } from './key-api.ts'

/** The client of `connectReader`. A `KeyMesh` can be used wherever this is expected. */
export interface KeyMeshReader<V = unknown> extends ReaderCalls<V>, AsyncDisposable {
  /** Returns a reader of the keys below `prefix`, which shares this one's connection. */
  namespace<W = V>(prefix: Key, options?: { codec?: Codec<W> | undefined }): KeyMeshReader<W>
}

/** The methods that a reader has in common with `KeyMesh`. */
type ReaderCalls<V> = Pick<KeyMesh<V>, 'get' | 'getEntry' | 'watch' | 'close'>

/** Names both types, because TypeScript cannot infer `V` from the methods that they share. */
export type ClientOrReader<V> = KeyMesh<V> | KeyMeshReader<V>
