import { useState } from 'preact/hooks'
import { Button, CopyButton, Segments } from '../components/controls.tsx'
import { Dialog } from '../components/dialog.tsx'
import { Detail, Facts, Notice, Problem } from '../components/layout.tsx'
import { Key } from '../components/user-text.tsx'
import { isAllowed, useLoad, useSession } from '../connection/session.ts'
import { type ByteString, escapeBytes, fromBase64url } from '../text/bytes.ts'
import { count, size } from '../text/format.ts'
import { DownloadButton } from './download-button.tsx'
import { Editor } from './editor.tsx'
import { Expiry } from './expiry.tsx'
import { History } from './history.tsx'
import { LayerNotice } from './layers.tsx'
import {
  deleteKey,
  draftOf,
  drafts,
  findLayer,
  locate,
  readValue,
  type StoredValue
} from './records.ts'
import { Value } from './value.tsx'

const CONDITIONS = ['Only if unchanged', 'Even if changed'] as const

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
  const { value: layer, error: layerError } = useLoad((api) => findLayer(api, name), [version])
  const isShown = layer !== undefined || layerError !== undefined
  const onDone = (): void => {
    setEditing(false)
    onChange()
  }
  return (
    <>
      <Detail label="Key">
        <header>
          <h2>
            <Key bytes={name} />
          </h2>
          <CopyButton text={escapeBytes(name)} name="key" />
        </header>
        <Problem message={error ?? layerError} />
        {layer && <LayerNotice layer={layer} name={name} />}
        {stored === null && <Notice tone="unknown">This key does not exist.</Notice>}
        {stored && <KeyFacts name={name} stored={stored} />}
        {isEditing && layer === null && (
          <Editor id={name} initial={() => draftOf(name, stored ?? undefined)} onDone={onDone} />
        )}
        {stored && isShown && !(isEditing && layer === null) && (
          <Content
            name={name}
            stored={stored}
            isPlain={layer === null}
            onChange={onChange}
            onEdit={() => setEditing(true)}
          />
        )}
      </Detail>
      <History name={name} stored={stored} layer={layer} version={version} onChange={onChange} />
    </>
  )
}

interface ContentProps extends KeyProps {
  readonly stored: StoredValue
  /** False until it is known that the key belongs to no layer. */
  readonly isPlain: boolean
  readonly onEdit: () => void
}

function Content({ name, stored, isPlain, onChange, onEdit }: ContentProps) {
  const mayWrite = isAllowed(useSession().identity, 'write', name)
  // A put would replace a Redis collection that was restored under another prefix with a string.
  const isEditable = stored.type !== 'redis' && !stored.contentEncoding
  return (
    <Value label="Value" bytes={stored.bytes}>
      {!mayWrite && <small>Your roles do not let you change this key.</small>}
      {mayWrite && isPlain && isEditable && <Button onClick={onEdit}>Edit</Button>}
      <DownloadButton name={name} bytes={stored.bytes} />
      {mayWrite && isPlain && <DeleteButton name={name} stored={stored} onChange={onChange} />}
    </Value>
  )
}

function KeyFacts({ name, stored }: { name: ByteString; stored: StoredValue }) {
  const { nameOf } = useSession()
  const { value: place, error } = useLoad((api, signal) => locate(api, name, signal), [])
  const { revision, bytes, contentEncoding, type } = stored
  const facts = {
    Revision: count(revision),
    Type: type === 'redis' ? 'head of a Redis value' : (type ?? undefined),
    Size: size(bytes.length),
    Expires: <Expiry name={name} stored={stored} />,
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

/** `label` is the key as the user knows it. */
export function DeleteButton({
  name,
  label = name,
  stored,
  onChange
}: KeyProps & { stored: StoredValue; label?: ByteString }) {
  const { api } = useSession()
  // The revision is fixed when the dialog opens, so that a later value is never deleted unseen.
  const [revision, setRevision] = useState<number>()
  const [isForced, setForced] = useState(false)
  const onClose = (): void => {
    setRevision(undefined)
    setForced(false)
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
              Delete <Key bytes={label} />?
            </>
          }
          confirm="Delete the key"
          isDangerous
          onConfirm={() => deleteKey(api, name, isForced ? undefined : revision).then(onChange)}
          onClose={onClose}
        >
          <p>Without history, this cannot be undone. You have seen revision {count(revision)}.</p>
          <Segments
            label="Condition"
            choices={CONDITIONS}
            value={CONDITIONS[isForced ? 1 : 0]}
            onValue={(condition) => setForced(condition === CONDITIONS[1])}
          />
        </Dialog>
      )}
    </>
  )
}
