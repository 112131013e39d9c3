import { Buffer } from 'node:buffer'
import type { Consistency, CountOptions, KeyMesh, ScanOptions } from '../../client/api.ts'
import type { Entry, KeyEntry } from '../../client/key-api.ts'
import { jsonBytes } from '../../interfaces/http/json-bytes.ts'
import { InvalidOptions } from '../../node/options.ts'
import { withClient } from '../connection.ts'
import { parseKeyPart } from '../input.ts'
import type { Invocation, StreamedResult } from '../result.ts'
import { type CommandResult, EXIT } from '../result.ts'
import type { SettingValues } from '../settings.ts'
import { jsonList, type ListFormat, lines, printItems } from '../streamed-output.ts'
import { formatBytes } from '../table.ts'

type ScanItem = Entry<Uint8Array> | KeyEntry

/** Prints entries as they arrive. */
export async function scan(invocation: Invocation): Promise<StreamedResult | CommandResult> {
  const { values, connection, signal } = invocation
  const isBase64url = values.get('base64url') === true
  const range = parseRange(values, isBase64url)
  const consistency = (values.get('consistency') as Consistency | undefined) ?? 'strong'
  if (values.get('count') === true) return await count(invocation, { ...range, consistency })
  const isJson = values.get('json') === true
  const format = isJson ? jsonFormat(isBase64url) : textFormat(isBase64url)
  return await withClient(connection, signal, async (kv, call) => {
    const entries = startScan(kv, values, { ...range, ...call, consistency })
    return await printItems(entries, format)
  })
}

async function count(invocation: Invocation, range: CountOptions): Promise<CommandResult> {
  const { values, connection, signal } = invocation
  if (values.has('limit') || values.get('reverse') === true || values.get('keysOnly') === true)
    throw new InvalidOptions('--count cannot be combined with --limit, --reverse or --keys-only')
  const keys = await withClient(connection, signal, (kv, call) => kv.count({ ...range, ...call }))
  return { json: () => ({ count: keys }), plain: () => String(keys), exitCode: EXIT.done }
}

function jsonFormat(isBase64url: boolean): ListFormat<ScanItem> {
  return jsonList('entries', (item) => {
    const { keyBytes, revision, expiresIn } = item
    const key = isBase64url ? base64url(keyBytes) : jsonBytes(keyBytes)
    const value = 'value' in item ? { value: jsonBytes(item.value) } : {}
    const expiry = expiresIn === undefined ? {} : { expiresIn }
    return JSON.stringify({ key, ...value, revision, ...expiry })
  })
}

/** Formats one line per entry: the key, a tab, the value. */
function textFormat(isBase64url: boolean): ListFormat<ScanItem> {
  return lines((item) => {
    const key = isBase64url ? base64url(item.keyBytes) : formatBytes(item.keyBytes)
    return 'value' in item ? `${key}\t${formatBytes(item.value)}` : key
  })
}

function base64url(bytes: Uint8Array): string {
  return Buffer.from(bytes).toString('base64url')
}

function startScan(
  kv: KeyMesh<Uint8Array>,
  values: SettingValues,
  options: ScanOptions
): AsyncIterableIterator<ScanItem> {
  const limit = values.get('limit') as number | undefined
  const reverse = values.get('reverse') === true
  const scanOptions = { ...options, ...(limit === undefined ? {} : { limit }), reverse }
  if (values.get('keysOnly') === true) return kv.scan({ ...scanOptions, keysOnly: true })
  return kv.scan({ ...scanOptions, keysOnly: false })
}

function parseRange(values: SettingValues, isBase64url: boolean): ScanOptions {
  const range: ScanOptions = {}
  for (const name of ['prefix', 'start', 'end'] as const) {
    const text = values.get(name) as string | undefined
    if (text !== undefined) range[name] = parseKeyPart(`--${name}`, text, isBase64url)
  }
  return range
}
