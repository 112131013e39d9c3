import { Buffer } from 'node:buffer'
import type { Consistency, Entry, KeyEntry, KeyMesh, ScanOptions } from '../../client/api.ts'
import { jsonBytes } from '../../http/json-bytes.ts'
import { withClient } from '../connection.ts'
import { parseKeyPart } from '../input.ts'
import { OutputError, writeStdout } from '../output.ts'
import { EXIT, type Invocation, type StreamedResult, toCommandFailure } from '../result.ts'
import type { SettingValues } from '../settings.ts'
import { formatBytes } from '../table.ts'

type ScanItem = Entry<Uint8Array> | KeyEntry

interface OutputFormat {
  readonly header: string
  entry(item: ScanItem, isFirst: boolean): string
  readonly footer: string
}

/** Output is written in chunks of this size. The scan waits for each write (backpressure). */
const CHUNK_CHARACTERS = 64 * 1024

/** Prints entries as they arrive. */
export async function scan({ values, connection, signal }: Invocation): Promise<StreamedResult> {
  const isBase64url = values.get('base64url') === true
  const range = parseRange(values, isBase64url)
  const consistency = (values.get('consistency') as Consistency | undefined) ?? 'strong'
  const isJson = values.get('json') === true
  const format = isJson ? jsonFormat(isBase64url) : textFormat(isBase64url)
  return await withClient(connection, signal, async (kv, call) => {
    const entries = startScan(kv, values, { ...range, ...call, consistency })
    return await printEntries(entries, format, isJson)
  })
}

async function printEntries(
  entries: AsyncIterableIterator<ScanItem>,
  format: OutputFormat,
  isJson: boolean
): Promise<StreamedResult> {
  let text = format.header
  let isFirst = true
  try {
    for await (const item of entries) {
      text += format.entry(item, isFirst)
      isFirst = false
      if (text.length < CHUNK_CHARACTERS) continue
      const chunk = text
      text = ''
      if (!(await writeStdout(chunk))) return { type: 'streamed', exitCode: EXIT.done }
    }
  } catch (error) {
    const failure = error instanceof OutputError || isFirst ? undefined : toCommandFailure(error)
    if (isJson && failure !== undefined) {
      // Part of the JSON document may be printed already, so the error becomes its last field.
      await writeStdout(`${text}],${JSON.stringify(failure.json).slice(1)}\n`)
      return { type: 'streamed', exitCode: failure.exitCode }
    }
    if (!isFirst && !(error instanceof OutputError)) await writeStdout(text)
    throw error
  }
  await writeStdout(text + format.footer)
  return { type: 'streamed', exitCode: EXIT.done }
}

function jsonFormat(isBase64url: boolean): OutputFormat {
  return {
    header: '{"entries":[',
    entry: (item, isFirst) => {
      const { keyBytes, revision, expiresIn } = item
      const key = isBase64url ? base64url(keyBytes) : jsonBytes(keyBytes)
      const value = 'value' in item ? { value: jsonBytes(item.value) } : {}
      const expiry = expiresIn === undefined ? {} : { expiresIn }
      return (isFirst ? '' : ',') + JSON.stringify({ key, ...value, revision, ...expiry })
    },
    footer: ']}\n'
  }
}

/** Formats one line per entry: the key, a tab, the value. */
function textFormat(isBase64url: boolean): OutputFormat {
  return {
    header: '',
    entry: (item) => {
      const key = isBase64url ? base64url(item.keyBytes) : formatBytes(item.keyBytes)
      return 'value' in item ? `${key}\t${formatBytes(item.value)}\n` : `${key}\n`
    },
    footer: ''
  }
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
