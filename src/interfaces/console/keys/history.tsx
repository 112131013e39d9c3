import { useMemo, useState } from 'preact/hooks'
import type { KeyHistory, KeyVersion, Layer } from '../../../base/protocol/inspection/api.ts'
import { Button, Command, PageButtons } from '../components/controls.tsx'
import { type Closable, Dialog } from '../components/dialog.tsx'
import { Notice, Problem, Section, Time } from '../components/layout.tsx'
import { Key } from '../components/user-text.tsx'
import { type Api, hasCode } from '../connection/api.ts'
import { isAllowed, useLoad, useSession } from '../connection/session.ts'
import { type ByteString, fromJson, toBase64url } from '../text/bytes.ts'
import { cborAsText } from '../text/cbor.ts'
import { count, dateTime, size } from '../text/format.ts'
import { DownloadButton } from './download-button.tsx'
import { BASE64URL, putBack, type StoredValue } from './records.ts'
import { firstBytes, Value } from './value.tsx'

const PAGE_CHANGES = 20
const PREVIEW_BYTES = 200

/** `stored` and `layer` are undefined until they are known. */
interface HistoryProps {
  readonly name: ByteString
  readonly stored: StoredValue | null | undefined
  /** Null if the key may be written directly. */
  readonly layer: Layer | null | undefined
  /** The history is read again when this changes. */
  readonly version: number
  readonly onChange: () => void
}

/** Reads only on request, because a search may pass all changes of the key's partition. */
export function History(props: HistoryProps) {
  const [isOpen, setOpen] = useState(false)
  const toggle = (
    <Button onClick={() => setOpen(!isOpen)}>{isOpen ? 'Hide' : 'Show earlier values'}</Button>
  )
  return (
    <Section title="History" action={toggle}>
      {isOpen && <Versions {...props} />}
    </Section>
  )
}

/** Resolves with null if history is off, the only `invalid_argument` that a valid key can get. */
async function readHistory(
  api: Api,
  key: ByteString,
  before: number | undefined,
  signal: AbortSignal
) {
  try {
    const query = { ...BASE64URL, limit: PAGE_CHANGES, before }
    return await api.json<KeyHistory>(`/v1/history/${toBase64url(key)}`, { query, signal })
  } catch (error) {
    if (!hasCode(error, 'invalid_argument')) throw error
    return null
  }
}

function Versions(props: HistoryProps) {
  const { name, stored, version } = props
  const [selected, select] = useState<KeyVersion>()
  const [before, setBefore] = useState<number>()
  const { value: history, error } = useLoad(
    (api, signal) => readHistory(api, name, before, signal),
    [version, before]
  )
  if (error) return <Problem message={error} />
  if (history === undefined) return <p class="aside">Searching…</p>
  if (history === null) return <HistoryOff />
  const { versions, next } = history
  const onClose = (): void => {
    select(undefined)
    props.onChange()
  }
  return (
    <>
      <table class="list tail">
        <tbody>
          {versions.map((each) => (
            <Row
              key={`${each.type} ${each.revision}`}
              entry={each}
              isCurrent={each.revision === stored?.revision}
              onView={() => select(each)}
            />
          ))}
        </tbody>
      </table>
      <div class="pager is-static">
        <span>{noteOn(history)}</span>
        <PageButtons
          previousLabel="Latest"
          onPrevious={before === undefined ? undefined : () => setBefore(undefined)}
          onNext={next === undefined ? undefined : () => setBefore(next)}
        />
      </div>
      {selected && <VersionDialog {...props} entry={selected} onClose={onClose} />}
    </>
  )
}

function noteOn({ versions, oldest, next }: KeyHistory): string {
  const result =
    versions.length > 0 ? '' : `No change found${next === undefined ? '' : ' so far'}. `
  return `${result}The history begins at ${dateTime(oldest)}.`
}

function HistoryOff() {
  return (
    <div class="nothing">
      <p>
        History is off, so earlier values are not kept. An admin can keep those of future changes:
      </p>
      <Command text="keymesh cluster set history 24h" />
    </div>
  )
}

function Row({
  entry,
  isCurrent,
  onView
}: {
  entry: KeyVersion
  isCurrent: boolean
  onView(): void
}) {
  const { type, revision, time, expired } = entry
  const bytes = useMemo(() => fromJson(entry.value ?? ''), [entry])
  const isPut = type === 'put'
  return (
    <tr>
      <td>{time === undefined ? 'earlier' : <Time time={time} />}</td>
      <th scope="row" class="preview-line">
        {isPut && isCurrent && <b class="is-put">current </b>}
        {isPut ? <Preview entry={entry} bytes={bytes} /> : <i>{expired ? 'expired' : 'deleted'}</i>}
      </th>
      <td class="number">{isPut && size(bytes.length)}</td>
      <td class="number acts">
        {isPut && (
          <Button kind="quiet" label={`View revision ${revision}`} onClick={onView}>
            View…
          </Button>
        )}
      </td>
    </tr>
  )
}

function Preview({ entry, bytes }: { entry: KeyVersion; bytes: ByteString }) {
  const shown = useMemo(() => cborAsText(bytes, 'line') ?? bytes, [bytes])
  if (entry.valueType === 'redis') return <i>head of a Redis value</i>
  if (typeof entry.value !== 'string') return <i>{entry.contentEncoding ?? 'binary'}</i>
  return bytes === '' ? <i>empty</i> : <Key bytes={firstBytes(shown, PREVIEW_BYTES)} />
}

function VersionDialog(props: HistoryProps & Closable & { entry: KeyVersion }) {
  const { name, layer, entry, onClose } = props
  const { api, identity } = useSession()
  // This is fixed when the dialog opens, so that a later value is never replaced unseen.
  const [stored] = useState(props.stored)
  const bytes = useMemo(() => fromJson(entry.value ?? ''), [entry])
  const obstacle = isAllowed(identity, 'write', name)
    ? obstacleOf(entry, { stored, layer })
    : 'Your roles do not let you change this key.'
  const action = {
    confirm: 'Put this value back',
    onConfirm: () => putBack(api, name, entry, stored ?? null)
  }
  const title = (
    <>
      <Key bytes={name} /> at revision {count(entry.revision)}
    </>
  )
  return (
    <Dialog title={title} onClose={onClose} {...(obstacle === undefined && action)}>
      <div class="framed">
        <Value label="Earlier value" bytes={bytes}>
          <DownloadButton name={name} bytes={bytes} />
        </Value>
      </div>
      {obstacle ? <Notice tone="locks">{obstacle}</Notice> : <p>{effectOn(stored ?? null)}</p>}
    </Dialog>
  )
}

/** Says why the value cannot be put back, if it cannot. */
function obstacleOf(
  { revision, valueType }: KeyVersion,
  { stored, layer }: Pick<HistoryProps, 'stored' | 'layer'>
): string | undefined {
  if (stored === undefined || layer === undefined) return 'The current value is not known yet.'
  if (revision === stored?.revision) return 'This is the current value.'
  if (layer === null && valueType !== 'redis' && stored?.type !== 'redis') return undefined
  return (
    'This key is part of a larger structure, which putting back one key could damage. Use ' +
    '"keymesh restore --at" instead.'
  )
}

function effectOn(stored: StoredValue | null): string {
  if (stored === null)
    return 'The key is created without a TTL, and only if it still does not exist.'
  return `The key is changed only if it is still at revision ${count(stored.revision)}. It keeps any TTL or lease.`
}
