import { useMemo, useState } from 'preact/hooks'
import { Segments } from '../components/controls.tsx'
import { type Parent, Scroll } from '../components/layout.tsx'
import { Json, Key, UserLines } from '../components/user-text.tsx'
import { type ByteString, decodeText, hexDump } from '../text/bytes.ts'
import { cborAsText } from '../text/cbor.ts'
import { size } from '../text/format.ts'
import { isJson } from '../text/json.ts'
import { msgpackAsJson } from '../text/msgpack.ts'

type Format = 'JSON' | 'CBOR' | 'MessagePack' | 'Number' | 'Text' | 'Bytes'

const PREVIEW_BYTES = 200
const FIRST_BYTES = 4 * 1024
const MORE_BYTES = 64 * 1024

/** Shows a long value in parts. `children` are added to the toolbar. */
export function Value({ label, bytes, children }: Parent & { label: string; bytes: ByteString }) {
  const { formats, unpacked = '' } = useMemo(() => analyze(bytes), [bytes])
  const [chosen, choose] = useState<Format>()
  const [limit, setLimit] = useState(FIRST_BYTES)
  const format = formats.find((each) => each === chosen) ?? formats[0]
  const shown = format === 'MessagePack' || format === 'CBOR' ? unpacked : bytes
  const content = useMemo(() => contentOf(firstBytes(shown, limit), format), [shown, limit, format])
  return (
    <div>
      <div class="bar">
        <Segments label="Show as" choices={formats} value={format} onValue={choose} />
        <span class="space" />
        {children}
      </div>
      <Scroll label={label} class={`value is-${format.toLowerCase()}`}>
        {bytes === '' ? <p class="aside">Empty</p> : <pre>{content}</pre>}
      </Scroll>
      {shown.length > limit && (
        <div class="bar">
          <span class="space">
            Showing the first {size(limit)} of {size(shown.length)}.
          </span>
          <button type="button" onClick={() => setLimit(limit + MORE_BYTES)}>
            Show more
          </button>
        </div>
      )}
    </div>
  )
}

/** The start of a value, on one line. */
export function ValuePreview({ bytes }: { bytes: ByteString }) {
  const { formats, unpacked = bytes } = useMemo(() => analyze(bytes), [bytes])
  const line = firstBytes(unpacked, PREVIEW_BYTES).replace(/\r?\n[ \t]*/g, ' ')
  if (formats[0] === 'Bytes' && unpacked === bytes) return <i>{size(bytes.length)}, binary</i>
  return line.trim() === '' ? <i>empty</i> : <Key bytes={line} />
}

/** Extends the part to the end of a UTF-8 character. */
export const firstBytes = (bytes: ByteString, limit: number): ByteString =>
  bytes.slice(0, limit) + bytes.slice(limit, limit + 3).replace(/[^\x80-\xbf].*/s, '')

/** The first format is the default. `unpacked` is a MessagePack or CBOR value as text. */
function analyze(bytes: ByteString): { formats: [Format, ...Format[]]; unpacked?: ByteString } {
  const text = decodeText(bytes)
  if (/^-?(0|[1-9]\d{0,40})(\.\d+)?$/.test(text)) return { formats: ['Number', 'Text', 'Bytes'] }
  if (text.isWellFormed())
    return { formats: isJson(text) ? ['JSON', 'Text', 'Bytes'] : ['Text', 'Bytes'] }
  const cbor = cborAsText(bytes, 'indented')
  if (cbor !== undefined) return { unpacked: cbor, formats: ['CBOR', 'Bytes'] }
  const unpacked = msgpackAsJson(bytes)
  if (unpacked === undefined) return { formats: ['Bytes', 'Text'] }
  // A few random bytes are often a valid number, but rarely a valid map or array.
  const isLikely = /^[{[]/.test(unpacked)
  return {
    unpacked,
    formats: isLikely ? ['MessagePack', 'Bytes', 'Text'] : ['Bytes', 'MessagePack', 'Text']
  }
}

function contentOf(bytes: ByteString, format: Format) {
  if (format === 'Bytes') return hexDump(bytes)
  if (format === 'Number')
    return bytes.replace(/\d+/, (whole) => whole.replace(/\B(?=(\d{3})+$)/g, ','))
  return format === 'JSON' || format === 'MessagePack' ? (
    <Json text={decodeText(bytes)} />
  ) : (
    <UserLines text={decodeText(bytes)} />
  )
}
