import { useMemo, useState } from 'preact/hooks'
import { Segments } from '../components/controls.tsx'
import { type Parent, Scroll } from '../components/layout.tsx'
import { Json, UserLines } from '../components/user-text.tsx'
import { type ByteString, decodeText, hexDump } from '../text/bytes.ts'
import { size } from '../text/format.ts'
import { isJson } from '../text/json.ts'

type Format = 'JSON' | 'Number' | 'Text' | 'Bytes'

const FIRST_BYTES = 4 * 1024
const MORE_BYTES = 64 * 1024

/** Shows a long value in parts. `children` are added to the toolbar. */
export function Value({ label, bytes, children }: Parent & { label: string; bytes: ByteString }) {
  const formats = useMemo(() => formatsOf(decodeText(bytes)), [bytes])
  const [chosen, choose] = useState<Format>()
  const [limit, setLimit] = useState(FIRST_BYTES)
  const format = formats.find((each) => each === chosen) ?? formats[0]
  const content = useMemo(() => contentOf(firstBytes(bytes, limit), format), [bytes, limit, format])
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
      {bytes.length > limit && (
        <div class="bar">
          <span class="space">
            Showing the first {size(limit)} of {size(bytes.length)}.
          </span>
          <button type="button" onClick={() => setLimit(limit + MORE_BYTES)}>
            Show more
          </button>
        </div>
      )}
    </div>
  )
}

/** Extends the part to the end of a UTF-8 character. */
const firstBytes = (bytes: ByteString, limit: number): ByteString =>
  bytes.slice(0, limit) + bytes.slice(limit, limit + 3).replace(/[^\x80-\xbf].*/s, '')

/** The first format is the default. */
function formatsOf(text: string): readonly [Format, ...Format[]] {
  if (!text.isWellFormed()) return ['Bytes', 'Text']
  if (/^-?(0|[1-9]\d{0,40})(\.\d+)?$/.test(text)) return ['Number', 'Text', 'Bytes']
  return isJson(text) ? ['JSON', 'Text', 'Bytes'] : ['Text', 'Bytes']
}

function contentOf(bytes: ByteString, format: Format) {
  if (format === 'Bytes') return hexDump(bytes)
  if (format === 'Number')
    return bytes.replace(/\d+/, (whole) => whole.replace(/\B(?=(\d{3})+$)/g, ','))
  return format === 'JSON' ? (
    <Json text={decodeText(bytes)} />
  ) : (
    <UserLines text={decodeText(bytes)} />
  )
}
