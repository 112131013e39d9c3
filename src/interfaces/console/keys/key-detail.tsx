import { useState } from 'preact/hooks'
import { Button, CopyButton } from '../components/controls.tsx'
import { Dialog } from '../components/dialog.tsx'
import { Detail, Facts, Notice, Problem } from '../components/layout.tsx'
import { Key } from '../components/user-text.tsx'
import { isAllowed, useLoad, useSession } from '../connection/session.ts'
import { type ByteString, escapeBytes, fromBase64url, toArray } from '../text/bytes.ts'
import { count, duration, size } from '../text/format.ts'
import { Editor } from './editor.tsx'
import { deleteKey, draftOf, drafts, locate, readValue, type StoredValue } from './records.ts'
import { Value } from './value.tsx'

interface KeyProps {
  readonly name: ByteString
  readonly onChange: () => void
}

/** The value is read again when `version` changes, or when the live changes report the key. */
export function KeyDetail({ name, version, onChange }: KeyProps & { version: number }) {
  const { changes } = useSession()
  const [isEditing, setEditing] = useState(drafts.has(name))
  const reported = changes.find(({ key }) => fromBase64url(key) === name)?.revision
  const { value: stored, error } = useLoad((api) => readValue(api, name), [version, reported])
  const onDone = (): void => {
    setEditing(false)
    onChange()
  }
  return (
    <Detail label="Key">
      <header>
        <h2>
          <Key bytes={name} />
        </h2>
        <CopyButton text={escapeBytes(name)} name="key" />
      </header>
      <Problem message={error} />
      {stored === null && <Notice tone="unknown">This key does not exist.</Notice>}
      {stored && <KeyFacts name={name} stored={stored} />}
      {isEditing && (
        <Editor id={name} initial={() => draftOf(name, stored ?? undefined)} onDone={onDone} />
      )}
      {stored && !isEditing && (
        <Content name={name} stored={stored} onChange={onChange} onEdit={() => setEditing(true)} />
      )}
    </Detail>
  )
}

function Content({
  name,
  stored,
  onChange,
  onEdit
}: KeyProps & { stored: StoredValue; onEdit: () => void }) {
  const mayWrite = isAllowed(useSession().identity, 'write', name)
  const { bytes } = stored.redis ?? stored
  const isWhole = stored.redis?.isWhole ?? true
  // A put would replace a Redis collection with a string.
  const isRedis = stored.type === 'redis'
  return (
    <>
      {!isWhole && (
        <Notice tone="unknown">
          This is the first page of the value. <code>keymesh redis get --pages</code> reads all of
          it.
        </Notice>
      )}
      <Value label="Value" bytes={bytes}>
        {!mayWrite && <small>Your roles do not let you change this key.</small>}
        {mayWrite && isRedis && <small>Edit it with a Redis client.</small>}
        {mayWrite && !isRedis && !stored.contentEncoding && <Button onClick={onEdit}>Edit</Button>}
        {isWhole && (
          <button type="button" onClick={() => download(name, bytes)}>
            Download
          </button>
        )}
        {mayWrite && <DeleteButton name={name} stored={stored} onChange={onChange} />}
      </Value>
    </>
  )
}

function KeyFacts({ name, stored }: { name: ByteString; stored: StoredValue }) {
  const { nameOf } = useSession()
  const { value: place, error } = useLoad((api, signal) => locate(api, name, signal), [])
  const { revision, bytes, expiresAt, contentEncoding, type, redis } = stored
  const facts = {
    Revision: count(revision),
    Type: redis ? `Redis ${redis.type}` : (type ?? undefined),
    Size: redis ? undefined : size(bytes.length),
    Expires: expiresAt === undefined ? 'never' : `in ${duration(expiresAt - Date.now())}`,
    Partition: place ? (
      <>
        {place.partition} {place.leader && <small>on {nameOf(place.leader)}</small>}
      </>
    ) : (
      error
    ),
    Encoding: contentEncoding && `${contentEncoding}, which cannot be edited here`
  }
  return <Facts facts={facts} />
}

function DeleteButton({ name, stored, onChange }: KeyProps & { stored: StoredValue }) {
  const { api } = useSession()
  // The revision is fixed when the dialog opens, so that a later value is never deleted unseen.
  const [revision, setRevision] = useState<number>()
  const onClose = (): void => {
    setRevision(undefined)
    onChange()
  }
  return (
    <>
      <Button kind="danger" onClick={() => setRevision(stored.revision)}>
        Delete…
      </Button>
      {revision !== undefined && (
        <Dialog
          title={
            <>
              Delete <Key bytes={name} />?
            </>
          }
          confirm="Delete the key"
          isDangerous
          onConfirm={() => deleteKey(api, name, revision).then(onChange)}
          onClose={onClose}
        >
          <p>
            This cannot be undone. The key is deleted only if it is still at revision{' '}
            {count(revision)}.
          </p>
        </Dialog>
      )}
    </>
  )
}

function download(name: ByteString, bytes: ByteString): void {
  const link = document.createElement('a')
  link.href = URL.createObjectURL(new Blob([toArray(bytes)], { type: 'application/octet-stream' }))
  link.download = escapeBytes(name)
    .replace(/[^\p{L}\p{N}.-]+/gu, '_')
    .slice(-100)
  link.click()
  URL.revokeObjectURL(link.href)
}
