import { compareBytes } from '../../base/protocol/bytes.ts'
import { spanOfPrefix } from '../../base/protocol/reads/scan.ts'
import type { Consistency } from '../../client/api/api.ts'
import type { CallOptions, Entry, KeyEntry, Range } from '../../client/api/key-api.ts'
import type { Snapshot, SnapshotScanOptions } from '../../client/api/snapshot-api.ts'
import { jsonBytes } from '../../interfaces/http/json-bytes.ts'
import { InvalidOptions } from '../../node/options.ts'
import { withClient } from '../connection.ts'
import { NO_PREFIX, parseKeyPart } from '../input.ts'
import { momentOption } from '../moment-option.ts'
import { type CommandResult, doneWith, type Invocation, type StreamedResult } from '../result.ts'
import type { SettingValues } from '../settings.ts'
import { jsonList, type ListFormat, lines, printItems } from '../streamed-output.ts'
import { base64url, formatBytes, formatKey } from '../table.ts'

type ScanItem = Entry<Uint8Array> | KeyEntry
type ByteRange = { [Bound in keyof Range]?: Uint8Array }
type Keys = Pick<Snapshot<Uint8Array>, 'scan' | 'count'>

/** Prints entries as they arrive. */
export async function scan(invocation: Invocation): Promise<StreamedResult | CommandResult> {
  const { values } = invocation
  const isBase64url = values.get('base64url') === true
  const range = parseRange(values, isBase64url)
  if (values.get('count') === true) return await count(invocation, range)
  const isJson = values.get('json') === true
  const format = isJson ? jsonFormat(isBase64url) : textFormat(isBase64url)
  return await withKeys(invocation, range, (keys, options) =>
    printItems(startScan(keys, values, options), format)
  )
}

/** Runs `work` on the current keys, or on a snapshot of the moment that `--at` names. */
function withKeys<T>(
  invocation: Invocation,
  range: ByteRange,
  work: (keys: Keys, options: Range & CallOptions) => Promise<T>
): Promise<T> {
  const { values, connection, signal } = invocation
  return withClient(connection, signal, async (kv, call) => {
    const at = await momentOption(kv, invocation, 'at')
    if (at === undefined) {
      const consistency = (values.get('consistency') as Consistency | undefined) ?? 'strong'
      const options = { ...range, ...call, consistency }
      return await work(kv, options)
    }
    await using snapshot = await kv.snapshot({ prefix: prefixOf(range), at, ...call })
    return await work(snapshot, { ...range, ...call })
  })
}

/** The longest prefix of all keys in the range. A snapshot needs the permission to read it. */
function prefixOf({ prefix, start, end }: ByteRange): Uint8Array {
  if (prefix !== undefined || start === undefined) return prefix ?? NO_PREFIX
  for (let length = start.length; ; length--) {
    const span = spanOfPrefix(start.subarray(0, length))
    if (span.end === undefined || (end && compareBytes(end, span.end) <= 0)) return span.start
  }
}

async function count(invocation: Invocation, range: ByteRange): Promise<CommandResult> {
  const { values } = invocation
  if (values.has('limit') || values.get('reverse') === true || values.get('keysOnly') === true)
    throw new InvalidOptions('--count cannot be combined with --limit, --reverse or --keys-only')
  const total = await withKeys(invocation, range, (keys, options) => keys.count(options))
  return doneWith({ count: total }, String(total))
}

function jsonFormat(isBase64url: boolean): ListFormat<ScanItem> {
  return jsonList('entries', (item) => {
    const { keyBytes, revision, expiresIn } = item
    const key = isBase64url ? base64url(keyBytes) : jsonBytes(keyBytes)
    const value = 'value' in item ? { value: jsonBytes(item.value) } : {}
    return JSON.stringify({ key, ...value, revision, expiresIn })
  })
}

/** Formats one line per entry: the key, a tab, the value. */
function textFormat(isBase64url: boolean): ListFormat<ScanItem> {
  return lines((item) => {
    const key = isBase64url ? base64url(item.keyBytes) : formatKey(item.keyBytes)
    return 'value' in item ? `${key}\t${formatBytes(item.value)}` : key
  })
}

function startScan(
  keys: Keys,
  values: SettingValues,
  options: SnapshotScanOptions
): AsyncIterableIterator<ScanItem> {
  const limit = values.get('limit') as number | undefined
  const reverse = values.get('reverse') === true
  const scanOptions = { ...options, ...(limit === undefined ? {} : { limit }), reverse }
  if (values.get('keysOnly') === true) return keys.scan({ ...scanOptions, keysOnly: true })
  return keys.scan({ ...scanOptions, keysOnly: false })
}

function parseRange(values: SettingValues, isBase64url: boolean): ByteRange {
  const range: ByteRange = {}
  for (const name of ['prefix', 'start', 'end'] as const) {
    const text = values.get(name) as string | undefined
    if (text !== undefined) range[name] = parseKeyPart(`--${name}`, text, isBase64url)
  }
  return range
}
