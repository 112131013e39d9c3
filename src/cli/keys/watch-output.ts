import type { ChangeBatch, KeyMetadata } from '../../client/api/changes-api.ts'
import type { KeyEvent, WatchEvent } from '../../client/api/watch-api.ts'
import { changeJson, type PrintedChange } from '../../interfaces/http/change-json.ts'
import { CHUNK_CHARACTERS } from '../streamed-output.ts'
import { base64url, formatBytes, formatKey } from '../table.ts'

interface Format {
  readonly isJson: boolean
  readonly isBase64url: boolean
  /** Whether plain lines begin with the time. */
  readonly hasTimes: boolean
}

type Batch = ChangeBatch<Uint8Array>
type Change = KeyEvent<Uint8Array> & KeyMetadata

export function formatEvent(event: WatchEvent<Uint8Array>, format: Format): string {
  const { type, cursor } = event
  if (type !== 'put' && type !== 'delete') return formatMarker(event, format)
  if (!format.isJson) return plainLine(event, format)
  return `${JSON.stringify({ ...jsonOf(event, format), cursor })}\n`
}

/** Yields the text in chunks, because that of one transaction can exceed the longest string. */
export function* formatBatch(batch: Batch, format: Format): Generator<string> {
  const { events, ...marker } = batch
  const { type, time, cursor } = marker
  if (type !== 'changes') return yield formatMarker(marker, format)
  let text = format.isJson ? `{"type":"changes","time":${time},"events":[` : ''
  for (const [i, event] of events.entries()) {
    if (format.isJson) text += (i === 0 ? '' : ',') + JSON.stringify(jsonOf(event, format))
    else text += plainLine(event, format)
    if (text.length < CHUNK_CHARACTERS) continue
    yield text
    text = ''
  }
  if (format.isJson) yield `${text}],"cursor":"${cursor}"}\n`
  else yield cursor === '' ? text : `${text}cursor\t${cursor}\n`
}

function formatMarker(marker: { readonly type: string }, { isJson }: Format): string {
  if (isJson) return `${JSON.stringify(marker)}\n`
  return marker.type === 'progress' ? '' : `${marker.type}\n`
}

function jsonOf(event: Change, { isBase64url }: Format): object {
  const { type, expiresAt, leased, counter, contentEncoding } = event
  const metadata = { expiresAt, leased, counter, contentEncoding }
  return { type, ...changeJson(changeOf(event), isBase64url), ...metadata }
}

function plainLine(event: Change, { isBase64url, hasTimes }: Format): string {
  const { key, value, expired, time, previous, previousLost } = changeOf(event)
  const name = isBase64url ? base64url(key) : formatKey(key)
  const fields = [expired ? 'expired' : event.type, name]
  if (hasTimes) fields.unshift(time === undefined ? '-' : new Date(time).toISOString())
  if (value !== undefined) fields.push(formatBytes(value))
  if (previous !== undefined) fields.push(`was ${formatBytes(previous.value)}`)
  if (previousLost) fields.push('the old value is lost')
  return `${fields.join('\t')}\n`
}

function changeOf(event: Change): PrintedChange {
  const { keyBytes: key, revision, time, previous, previousLost } = event
  const value = event.type === 'put' ? event.value : undefined
  const expired = event.type === 'delete' && event.expired
  return { key, value, revision, expired, time, previous, previousLost }
}
