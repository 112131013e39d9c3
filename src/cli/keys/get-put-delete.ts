import type { Consistency, Deleted, Entry, Written } from '../../client/api.ts'
import { groupsOf, spanOf } from '../../client/arguments.ts'
import { promised } from '../../client/promises.ts'
import { jsonBytes } from '../../http/json-bytes.ts'
import { type AllDeleted, deleteAll } from '../../operations/delete-range.ts'
import { errorOf, failure } from '../../protocol/errors.ts'
import { TTL_MS_MAX } from '../../protocol/limits.ts'
import { InvalidOptions } from '../../server/options.ts'
import { withDriver, withKeys } from '../connection.ts'
import { argumentBytes, keyOf, keyPartOf, valueOfStdin } from '../input.ts'
import { type Answer, type ClientCall, EXIT } from '../result.ts'
import type { Given } from '../settings.ts'

/** `keymesh get KEY`. */
export async function get({ words, given, connection, signal }: ClientCall): Promise<Answer> {
  const [name = ''] = words
  const key = keyOf(name, given.get('base64url') === true)
  const consistency = (given.get('consistency') as Consistency | undefined) ?? 'strong'
  const entry = await withKeys(connection, signal, (kv, call) =>
    kv.getEntry(key, { ...call, consistency })
  )
  if (entry !== undefined) return found(name, entry)
  throw errorOf(failure('not_found', `there is no key ${JSON.stringify(name)}`))
}

/** `name`: how the caller named the key. */
export function found(name: string, entry: Entry<Uint8Array>): Answer {
  const { value, revision, expiresIn } = entry
  return {
    json: () => {
      const expiry = expiresIn === undefined ? {} : { expiresIn }
      return { key: name, value: jsonBytes(value), revision, ...expiry }
    },
    plain: () => value,
    exitCode: EXIT.done
  }
}

const STDIN = '-'

/** `keymesh put KEY VALUE`; a VALUE of `-` is standard input. */
export async function put({ words, given, connection, signal }: ClientCall): Promise<Answer> {
  const [name = '', text = ''] = words
  const key = keyOf(name, given.get('base64url') === true)
  const options = { ...conditionOf(given), ...ttlOf(given) }
  const value =
    text === STDIN
      ? await valueOfStdin(signal)
      : argumentBytes('VALUE', text, 'give such values on standard input, by -')
  return written(
    await withKeys(connection, signal, (kv, call) => kv.put(key, value, { ...call, ...options }))
  )
}

export function written({ revision }: Written): Answer {
  return {
    json: () => ({ revision }),
    plain: () => `written at revision ${revision}`,
    exitCode: EXIT.done
  }
}

function conditionOf(given: Given): { readonly ifRevision?: number } {
  const ifRevision = given.get('ifRevision') as number | undefined
  if (given.get('ifAbsent') !== true) return ifRevision === undefined ? {} : { ifRevision }
  if (ifRevision === undefined) return { ifRevision: 0 }
  throw new InvalidOptions('--if-absent and --if-revision are two conditions: give one')
}

function ttlOf(given: Given): { readonly ttl?: number } {
  const ttl = given.get('ttl') as number | undefined
  if (ttl === undefined) return {}
  if (ttl >= 1 && ttl <= TTL_MS_MAX) return { ttl }
  throw new InvalidOptions(`--ttl: must be from 1ms to ${TTL_MS_MAX / 86_400_000}d`)
}

/** `keymesh delete KEY`, or `keymesh delete --prefix P`. */
export async function remove({ words, given, connection, signal }: ClientCall): Promise<Answer> {
  const [name] = words
  const prefix = given.get('prefix') as string | undefined
  if (prefix !== undefined) return await removeAll({ words, given, connection, signal }, prefix)
  if (name === undefined) throw new InvalidOptions('which KEY? Or all of them by --prefix')
  const key = keyOf(name, given.get('base64url') === true)
  const ifRevision = given.get('ifRevision') as number | undefined
  const condition = ifRevision === undefined ? {} : { ifRevision }
  const gone = await withKeys(connection, signal, (kv, call) =>
    kv.delete(key, { ...call, ...condition })
  )
  return deleted(name, gone)
}

async function removeAll(call: ClientCall, prefix: string): Promise<Answer> {
  const { words, given, connection, signal } = call
  if (words.length > 0) throw new InvalidOptions('--prefix names what to delete: no KEY')
  if (given.has('ifRevision')) throw new InvalidOptions('--if-revision is for one KEY')
  const bytes = keyPartOf('--prefix', prefix, given.get('base64url') === true)
  const spanned = spanOf(NO_PREFIX, { prefix: bytes })
  const { deleted: count } = await withDriver(connection, signal, async (driver) => {
    const partitions = driver.view?.map.settings.partitions ?? 0
    const all = { groups: groupsOf(spanned, partitions), span: spanned.span }
    return await promised<AllDeleted>(signal, (done) => deleteAll(driver, all, connection, done))
  })
  return {
    json: () => ({ deleted: count }),
    plain: () => `deleted ${count} ${count === 1 ? 'key' : 'keys'}`,
    exitCode: count > 0 ? EXIT.done : EXIT.no
  }
}

const NO_PREFIX = new Uint8Array(0)

/** `name`: how the caller named the key. */
export function deleted(name: string, gone: Deleted): Answer {
  return {
    json: () => gone,
    plain: () =>
      gone.existed
        ? `deleted at revision ${gone.revision}`
        : `there was no key ${JSON.stringify(name)}`,
    exitCode: gone.existed ? EXIT.done : EXIT.no
  }
}
