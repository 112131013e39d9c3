import { errorOf, failure } from '../../base/protocol/errors.ts'
import { TTL_MS_MAX } from '../../base/protocol/limits.ts'
import type { Consistency, Deleted } from '../../client/api/api.ts'
import type { Entry } from '../../client/api/key-api.ts'
import { groupsOf, resolveRange } from '../../client/calls/arguments.ts'
import { toPromise } from '../../client/calls/promises.ts'
import { createReadContext } from '../../client/operations/call-context.ts'
import { type DeleteRangeOutcome, deleteRange } from '../../client/operations/scans/delete-range.ts'
import { jsonBytes } from '../../interfaces/http/json-bytes.ts'
import { quoteKey } from '../../layers/loading/selection.ts'
import { readKeyAt } from '../../layers/moments/key-at-moment.ts'
import { InvalidOptions } from '../../node/options.ts'
import { confirm, DECLINED, isInteractive } from '../confirm.ts'
import { withClient, withRouter } from '../connection.ts'
import { NO_PREFIX, parseKey, parseKeyPart, readValue } from '../input.ts'
import { momentOption } from '../moment-option.ts'
import { type CommandResult, doneWith, type Invocation } from '../result.ts'
import type { SettingValues } from '../settings.ts'
import { describeExistingKeys } from './existing-keys.ts'

export async function get({
  args,
  values,
  connection,
  signal
}: Invocation): Promise<CommandResult> {
  const [name = ''] = args
  const key = parseKey(name, values.get('base64url') === true)
  const consistency = (values.get('consistency') as Consistency | undefined) ?? 'strong'
  const entry = await withClient(connection, signal, async (kv, call) => {
    const at = await momentOption(kv, { values, signal }, 'at')
    if (at !== undefined) return await readKeyAt(kv, key, { at, signal })
    return await kv.getEntry(key, { ...call, consistency })
  })
  if (entry !== undefined) return getResult(name, entry)
  const missing = `no key ${JSON.stringify(name)}`
  const message = values.has('at') ? `there was ${missing} at that moment` : `there is ${missing}`
  throw errorOf(failure('not_found', message))
}

export function getResult(name: string, entry: Entry<Uint8Array>): CommandResult {
  const { value, revision, expiresIn } = entry
  const json = () => ({ key: name, value: jsonBytes(value), revision, expiresIn })
  return { json, plain: () => value }
}

/** `keymesh put KEY VALUE`; a VALUE of `-` is standard input. */
export async function put({
  args,
  values,
  connection,
  signal
}: Invocation): Promise<CommandResult> {
  const [name = '', text = ''] = args
  const key = parseKey(name, values.get('base64url') === true)
  const options = { ...parseCondition(values), ...parseTtl(values) }
  const value = await readValue(text, signal)
  const { revision } = await withClient(connection, signal, (kv, call) =>
    kv.put(key, value, { ...call, ...options })
  )
  return doneWith({ revision }, `written at revision ${revision}`)
}

function parseCondition(values: SettingValues): { readonly ifRevision?: number } {
  const ifRevision = values.get('ifRevision') as number | undefined
  if (values.get('ifAbsent') !== true) return ifRevision === undefined ? {} : { ifRevision }
  if (ifRevision === undefined) return { ifRevision: 0 }
  throw new InvalidOptions('--if-absent and --if-revision cannot be combined')
}

function parseTtl(values: SettingValues): { readonly ttl?: number; readonly keepTtl?: boolean } {
  const ttl = values.get('ttl') as number | undefined
  const keepTtl = values.get('keepTtl') === true
  if (ttl === undefined) return { keepTtl }
  if (keepTtl) throw new InvalidOptions('--keep-ttl and --ttl cannot be combined')
  if (ttl >= 1 && ttl <= TTL_MS_MAX) return { ttl }
  throw new InvalidOptions(`--ttl: must be from 1ms to ${TTL_MS_MAX / 86_400_000}d, not ${ttl}ms`)
}

export async function remove(invocation: Invocation): Promise<CommandResult> {
  const { args, values, connection, signal } = invocation
  const [name] = args
  const prefix = values.get('prefix') as string | undefined
  if (prefix !== undefined) return await removeAll(invocation, prefix)
  if (name === undefined)
    throw new InvalidOptions('KEY is missing; use --prefix to delete all keys with a prefix')
  const key = parseKey(name, values.get('base64url') === true)
  const ifRevision = values.get('ifRevision') as number | undefined
  const condition = ifRevision === undefined ? {} : { ifRevision }
  const deletion = await withClient(connection, signal, (kv, call) =>
    kv.delete(key, { ...call, ...condition })
  )
  return deleteResult(name, deletion)
}

async function removeAll(call: Invocation, prefix: string): Promise<CommandResult> {
  const { args, values, connection, signal } = call
  if (args.length > 0) throw new InvalidOptions('KEY and --prefix cannot be combined')
  if (values.has('ifRevision'))
    throw new InvalidOptions('--if-revision and --prefix cannot be combined')
  const bytes = parseKeyPart('--prefix', prefix, values.get('base64url') === true)
  const range = resolveRange(NO_PREFIX, { prefix: bytes })
  if (isInteractive(values)) {
    const keys = await withClient(connection, signal, (kv) =>
      describeExistingKeys(kv, bytes, signal)
    )
    const question = `Delete ${keys} with the prefix ${quoteKey(bytes)}?`
    if (keys !== undefined && !(await confirm(question, signal))) return DECLINED
  }
  const { deleted: count } = await withRouter(connection, signal, async (router) => {
    const partitions = router.view?.map.settings.partitions ?? 0
    const request = { groups: groupsOf(range, partitions), span: range.span }
    const limits = { ...connection, deadline: Number.POSITIVE_INFINITY }
    return await toPromise<DeleteRangeOutcome>(signal, (done) =>
      deleteRange(createReadContext(router), request, limits, done)
    )
  })
  return doneWith({ deleted: count }, `deleted ${count} ${count === 1 ? 'key' : 'keys'}`, count > 0)
}

export function deleteResult(name: string, deletion: Deleted): CommandResult {
  if (deletion.existed) return doneWith(deletion, `deleted at revision ${deletion.revision}`)
  return doneWith(deletion, `there was no key ${JSON.stringify(name)}`, false)
}
