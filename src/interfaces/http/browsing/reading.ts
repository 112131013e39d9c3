import { errorOf } from '../../../base/protocol/errors.ts'
import type { KeyMesh } from '../../../client/api/api.ts'
import { KeyLayout } from '../../../client/redis/key-layout.ts'
import { readSettings, type SettingsOutcome } from '../../../client/redis/settings.ts'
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
  const outcome = await new Promise<SettingsOutcome>((done) => readSettings(backend, options, done))
  if (!outcome.ok) throw errorOf(outcome.failure)
  return new KeyLayout(outcome.settings.placements, backend.map()?.settings.partitions ?? 1)
}
