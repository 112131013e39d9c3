import type { KeyMesh } from '../../../client/api/api.ts'
import { runOperation } from '../../../client/calls/promises.ts'
import { KeyLayout } from '../../../client/redis/key-layout.ts'
import { readSettings } from '../../../client/redis/settings.ts'
import type { Backend } from '../../backend/backend.ts'

/** The means of one request to read keys. All of them check the caller's permissions. */
export interface Reading {
  readonly backend: Backend
  readonly kv: KeyMesh
  readonly options: { readonly timeoutMs: number; readonly trace: string }
  /** For the calls of `kv`. Its signal ends them at the request's timeout, or with its response. */
  readonly call: { readonly timeout: number; readonly signal: AbortSignal }
}

export async function readRedisLayout({ backend, options }: Reading): Promise<KeyLayout> {
  const { settings } = await runOperation(readSettings(backend, options))
  return new KeyLayout(settings.placements, backend.map()?.settings.partitions ?? 1)
}
