import type { KeyMesh } from '../client/api/api.ts'
import { internalsOf } from '../client/calls/internals.ts'
import { resolveTypedTime } from '../client/keys/typed-time.ts'
import type { At } from '../client/operations/moments/moment-cursor.ts'
import type { Invocation } from './result.ts'

/** The moment that a flag names, or undefined without that flag. Rejects with KeyMeshError. */
export async function momentOption<V>(
  kv: KeyMesh<V>,
  { values, signal }: Pick<Invocation, 'values' | 'signal'>,
  flag: 'since' | 'until' | 'at'
): Promise<At | undefined> {
  const text = values.get(flag) as string | undefined
  if (text === undefined) return undefined
  const name = `--${flag}`
  const { context, timeoutMs } = internalsOf(kv, name)
  const { map } = context
  if (map === undefined) throw new TypeError('the connected client has no cluster map')
  return await resolveTypedTime(context, { map, timeoutMs, signal, name, text })
}
