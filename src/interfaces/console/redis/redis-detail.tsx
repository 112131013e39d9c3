import type { ComponentChildren } from 'preact'
import { useState } from 'preact/hooks'
import { Button, CopyButton } from '../components/controls.tsx'
import { Detail, Facts, Notice, Problem } from '../components/layout.tsx'
import { Pager } from '../components/pager.tsx'
import { Key } from '../components/user-text.tsx'
import type { Api } from '../connection/api.ts'
import { isAllowed, useLoad, useSession } from '../connection/session.ts'
import { DownloadButton } from '../keys/download-button.tsx'
import { Editor } from '../keys/editor.tsx'
import { Expiry } from '../keys/expiry.tsx'
import { History } from '../keys/history.tsx'
import { DeleteButton } from '../keys/key-detail.tsx'
import { draftOf, drafts, readValue, type StoredValue } from '../keys/records.ts'
import { Value } from '../keys/value.tsx'
import { type ByteString, escapeBytes, fromBase64url } from '../text/bytes.ts'
import { findKey, lengthOf, type RedisKey, readPage, sizeOf } from './reading.ts'

interface Named {
  readonly database: string
  readonly name: ByteString
  readonly onChange: () => void
}

interface Found {
  readonly summary: RedisKey
  readonly storedKey: ByteString
  /** A short string as it is. Any other value has only its head here. */
  readonly stored: StoredValue
}

async function find(
  api: Api,
  { database, name }: Named,
  signal: AbortSignal
): Promise<Found | null> {
  const summary = await findKey(api, database, name, signal)
  if (summary === null) return null
  const storedKey = fromBase64url(summary.storedKey)
  const stored = await readValue(api, storedKey)
  return stored && { summary, storedKey, stored }
}

export function RedisDetail({ version, ...named }: Named & { version: number }) {
  const { value: found, error } = useLoad((api, signal) => find(api, named, signal), [version])
  return (
    <>
      <Detail label="Key">
        <header>
          <h2>
            <Key bytes={named.name} />
          </h2>
          <CopyButton text={escapeBytes(named.name)} name="key" />
        </header>
        <Problem message={error} />
        {found === null && <Notice tone="unknown">This key does not exist.</Notice>}
        {found && <Facts facts={factsOf(found)} />}
        {found && <Content {...named} {...found} />}
      </Detail>
      {found && found.stored.type !== 'redis' && (
        <History
          name={found.storedKey}
          stored={found.stored}
          layer={null}
          version={version}
          onChange={named.onChange}
        />
      )}
    </>
  )
}

const factsOf = ({ summary, storedKey, stored }: Found) => ({
  Type: summary.type,
  Length: lengthOf(summary),
  Size: sizeOf(summary),
  Expires: <Expiry name={storedKey} stored={stored} />
})

function Content(props: Named & Found) {
  const { name, storedKey, stored, summary, onChange } = props
  const mayWrite = isAllowed(useSession().identity, 'write', storedKey)
  const [isEditing, setEditing] = useState(drafts.has(storedKey))
  const onDone = (): void => {
    setEditing(false)
    onChange()
  }
  const deleteButton = mayWrite && (
    <DeleteButton name={storedKey} label={name} stored={stored} onChange={onChange} />
  )
  if (isEditing)
    return <Editor id={storedKey} initial={() => draftOf(storedKey, stored)} onDone={onDone} />
  // A put would replace a collection with a string, so only a plain value can be edited.
  if (stored.type === 'redis') return <Pages key={summary.type} {...props} action={deleteButton} />
  return (
    <Value label="Value" bytes={stored.bytes}>
      {mayWrite && !stored.contentEncoding && (
        <Button onClick={() => setEditing(true)}>Edit</Button>
      )}
      <DownloadButton name={name} bytes={stored.bytes} />
      {deleteButton}
    </Value>
  )
}

function Pages({ database, name, stored, action }: Named & Found & { action: ComponentChildren }) {
  const [cursor, setCursor] = useState<string>()
  const {
    value: page,
    error,
    isLoading
  } = useLoad(
    (api, signal) => readPage(api, { database, name, cursor }, signal),
    [cursor, stored.revision]
  )
  const isWhole = cursor === undefined && page?.next === undefined
  return (
    <>
      <Problem message={error} />
      {page && (
        <Value label="Value" bytes={page.bytes}>
          {isWhole && <DownloadButton name={name} bytes={page.bytes} />}
          {action}
        </Value>
      )}
      {!isWhole && (
        <Pager cursor={cursor} next={page?.next} isLoading={isLoading} onOpen={setCursor}>
          This is {cursor === undefined ? 'the first' : 'one'} page of the value.
        </Pager>
      )}
    </>
  )
}
