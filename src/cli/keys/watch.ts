import { Buffer } from 'node:buffer'
import type { WatchEvent, WatchOptions } from '../../client/watch-api.ts'
import { jsonBytes } from '../../interfaces/http/json-bytes.ts'
import { InvalidOptions } from '../../node/options.ts'
import { withClient } from '../connection.ts'
import { parseKey, parseKeyPart } from '../input.ts'
import { writeStdout } from '../output.ts'
import { EXIT, type Invocation, type StreamedResult } from '../result.ts'
import { formatBytes } from '../table.ts'

/** Runs until a signal arrives or standard output is closed. */
export async function watch(invocation: Invocation): Promise<StreamedResult> {
  const { values, connection, signal } = invocation
  const isBase64url = values.get('base64url') === true
  const target = parseTarget(invocation, isBase64url)
  const from = values.get('from') as string | undefined
  const formatChange = values.get('json') === true ? jsonLine : plainLine
  return await withClient(connection, signal, async (kv) => {
    const start = {
      ...(from === undefined ? {} : { from }),
      initial: values.get('initial') === true
    }
    const changes = kv.watch({ ...target, ...start, signal })
    for await (const change of changes) {
      if (!(await writeStdout(formatChange(change, isBase64url)))) break
    }
    return { type: 'streamed', exitCode: EXIT.done }
  })
}

function parseTarget({ args, values }: Invocation, isBase64url: boolean): WatchOptions {
  const [name] = args
  const prefix = values.get('prefix') as string | undefined
  if ((name === undefined) === (prefix === undefined)) {
    throw new InvalidOptions('specify either KEY or --prefix; an empty prefix watches all keys')
  }
  if (name !== undefined) return { key: parseKey(name, isBase64url) }
  return { prefix: parseKeyPart('--prefix', prefix ?? '', isBase64url) }
}

function jsonLine(change: WatchEvent<Uint8Array>, isBase64url: boolean): string {
  const { type, cursor } = change
  if (type === 'progress')
    return `${JSON.stringify({ type, cursor, staleness: change.staleness })}\n`
  if (type === 'reset' || type === 'synced') return `${JSON.stringify({ type, cursor })}\n`
  const { keyBytes, revision } = change
  const key = isBase64url ? Buffer.from(keyBytes).toString('base64url') : jsonBytes(keyBytes)
  const details =
    change.type === 'put'
      ? { value: jsonBytes(change.value) }
      : change.expired
        ? { expired: true }
        : {}
  return `${JSON.stringify({ type, key, ...details, revision, cursor })}\n`
}

function plainLine(change: WatchEvent<Uint8Array>, isBase64url: boolean): string {
  if (change.type === 'progress') return ''
  if (change.type === 'reset' || change.type === 'synced') return `${change.type}\n`
  const { keyBytes } = change
  const key = isBase64url ? Buffer.from(keyBytes).toString('base64url') : formatBytes(keyBytes)
  if (change.type === 'put') return `put\t${key}\t${formatBytes(change.value)}\n`
  return `${change.expired ? 'expired' : 'delete'}\t${key}\n`
}
