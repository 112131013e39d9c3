import { useRef, useState } from 'preact/hooks'
import { FIRST_ROWS_MS, type KeyListing } from '../../../base/protocol/inspection/api.ts'
import { Command, Field, Form, PageButtons } from '../components/controls.tsx'
import { Icon } from '../components/icon.tsx'
import { Empty, type Parent, Reading } from '../components/layout.tsx'
import { LinkTable } from '../components/table.tsx'
import { ShortKey } from '../components/user-text.tsx'
import type { Api } from '../connection/api.ts'
import { prefixesOf, useLoad, useSession } from '../connection/session.ts'
import { linkTo, type Parameters } from '../route.ts'
import {
  type ByteString,
  encodeText,
  escapeBytes,
  fromBase64url,
  toBase64url,
  unescapeBytes
} from '../text/bytes.ts'
import { count, describeCount, duration, plural, size } from '../text/format.ts'
import { BASE64URL } from './records.ts'

const FOLDER_BYTES_MAX = 6
const COLUMNS = { Key: '', Size: 'number', Revision: 'number is-extra', TTL: 'number is-extra' }

async function readPage(
  api: Api,
  { prefix = '', start, cursor }: Parameters,
  signal: AbortSignal,
  show: (partial: KeyListing) => void
) {
  const encode = (text: string): string => toBase64url(unescapeBytes(text))
  const query = {
    ...BASE64URL,
    delimiter: ':/',
    prefix: encode(prefix),
    start: start && encode(start),
    cursor
  }
  const early = { ...query, partialAfter: FIRST_ROWS_MS }
  const page = await api.json<KeyListing>('/v1/kv', { query: early, signal })
  if (page.missingPartitions === undefined) return page
  show(page)
  return await api.json<KeyListing>('/v1/kv', { query, signal })
}

export function KeyList({ parameters, version }: { parameters: Parameters; version: number }) {
  const { prefix, start, cursor } = parameters
  const { changes } = useSession()
  // Only an empty list follows the live changes, because rows would move under the pointer.
  const wasEmpty = useRef(false)
  const change = wasEmpty.current ? changes[0] : undefined
  const {
    value: page,
    error,
    isLoading
  } = useLoad<KeyListing>(
    (api, signal, show) => readPage(api, parameters, signal, show),
    [prefix, start, cursor, version, change]
  )
  const missing = page?.missingPartitions
  if (!missing) wasEmpty.current = page?.total.keys === 0
  if (page === undefined) return <Reading what="keys" error={error} />
  const isEmpty = page.folders.length + page.entries.length === 0
  if (isEmpty && !(missing ?? page.cursor ?? cursor ?? start)) return <NoKeys prefix={prefix} />
  return (
    <section aria-label="Keys" aria-busy={isLoading || Boolean(missing)}>
      <LinkTable columns={COLUMNS}>
        {page.folders.map((folder) => (
          <FolderRow
            key={folder.prefix}
            prefix={fromBase64url(folder.prefix)}
            parameters={parameters}
          >
            {!missing && describeCount(folder, 'key')}
          </FolderRow>
        ))}
        {page.entries.map((entry) => (
          <KeyRow key={entry.key} entry={entry} parameters={parameters} />
        ))}
      </LinkTable>
      <Pager key={prefix} page={page} parameters={parameters} isLoading={isLoading} />
    </section>
  )
}

function NoKeys({ prefix }: { prefix: string | undefined }) {
  if (prefix) {
    // People type patterns as in Redis, and paste keys with spaces around them.
    const plain = prefix.replace(/\*.*/, '').trim()
    return (
      <Empty title="No key starts with this prefix">
        {plain !== prefix && (
          <p>
            Spaces and <code>*</code> count as part of the key. Try{' '}
            <a href={linkTo('keys', { prefix: plain })}>
              {plain ? <ShortKey bytes={unescapeBytes(plain)} /> : 'all keys'}
            </a>
          </p>
        )}
      </Empty>
    )
  }
  return (
    <Empty title="No keys yet">
      <p>Write one with “New key”, or from a terminal:</p>
      <Command text="npx keymesh put greeting hello" />
    </Empty>
  )
}

/** Replaces the list where the user may not read the whole prefix. */
export function ReadablePrefixes() {
  const prefixes = prefixesOf(useSession().identity, 'read')
  if (prefixes.length === 0) return <Empty title="Your roles do not let you read any key" />
  return (
    <LinkTable columns={COLUMNS}>
      {prefixes.map((prefix) => (
        <FolderRow prefix={prefix} />
      ))}
    </LinkTable>
  )
}

/** Abbreviates the open folder, which would leave no room for the part in which rows differ. */
function nameInFolder(key: ByteString, { prefix = '' }: Parameters) {
  const [folder = ''] = /^.*[:/]/s.exec(unescapeBytes(prefix)) ?? []
  if (folder.length <= FOLDER_BYTES_MAX || key === folder || !key.startsWith(folder))
    return { name: key }
  return { name: encodeText('…') + key.slice(folder.length - 1), title: escapeBytes(key) }
}

function FolderRow({
  prefix,
  parameters = {},
  children
}: Parent & { prefix: ByteString; parameters?: Parameters }) {
  const { paused } = parameters
  const { name, title } = nameInFolder(prefix, parameters)
  return (
    <tr>
      <th scope="row">
        <a href={linkTo('keys', { prefix: escapeBytes(prefix), paused })} title={title}>
          <Icon name="folder" />
          <ShortKey bytes={name} />
        </a>
      </th>
      <td class="number">
        <span class="folder-size">{children}</span>
      </td>
      <td class="is-extra" colSpan={2} />
    </tr>
  )
}

function KeyRow({
  entry,
  parameters
}: {
  entry: KeyListing['entries'][number]
  parameters: Parameters
}) {
  const bytes = fromBase64url(entry.key)
  const key = escapeBytes(bytes)
  const { name, title } = nameInFolder(bytes, parameters)
  return (
    <tr>
      <th scope="row">
        <a
          href={linkTo('keys', { ...parameters, create: '', key })}
          aria-current={key === parameters.key}
          title={title}
        >
          <ShortKey bytes={name} />
        </a>
      </th>
      <td class="number">{size(entry.size)}</td>
      <td class="number is-extra">{count(entry.revision)}</td>
      <td class="number is-extra">
        {entry.expiresIn !== undefined && duration(entry.expiresIn, 1)}
      </td>
    </tr>
  )
}

function Pager({
  page,
  parameters,
  isLoading
}: {
  page: KeyListing
  parameters: Parameters
  isLoading: boolean
}) {
  const { prefix = '', cursor, start } = parameters
  const [target, setTarget] = useState('')
  // Cursors lead only forward, so the way back is remembered.
  const origins = useRef(new Map<string | undefined, Parameters>()).current
  const previous = origins.get(cursor)
  const isFirst = !(cursor ?? start)
  const open = (position: Parameters): void => {
    location.assign(linkTo('keys', { ...parameters, start: '', cursor: '', ...position }))
    scrollTo(0, 0)
  }
  const next = (): void => {
    origins.set(page.cursor, { start, cursor })
    open({ start, cursor: page.cursor })
  }
  return (
    <Form
      class="pager"
      onSubmit={() => open({ start: target.startsWith(prefix) ? target : prefix + target })}
    >
      <span>
        {page.missingPartitions
          ? `Reading ${plural(page.missingPartitions, 'more partition')}…`
          : describeCount(page.total, 'key')}
      </span>
      {(page.cursor ?? cursor ?? start) && (
        <Field label="Go to" placeholder={prefix} value={target} onValue={setTarget} />
      )}
      <PageButtons
        previousLabel={isFirst || previous ? 'Previous' : 'First'}
        onPrevious={isFirst ? undefined : () => open(previous ?? {})}
        onNext={page.cursor ? () => isLoading || next() : undefined}
      />
    </Form>
  )
}
