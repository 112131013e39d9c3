import { useMemo, useState } from 'preact/hooks'
import { Button, Field, Form, Segments } from '../components/controls.tsx'
import { Facts, Notice, Problem } from '../components/layout.tsx'
import { useAction, useSession } from '../connection/session.ts'
import { type ByteString, unescapeBytes } from '../text/bytes.ts'
import { count } from '../text/format.ts'
import { isJson } from '../text/json.ts'
import { Expiry } from './expiry.tsx'
import { type Draft, drafts, findLayer, type StoredValue, saveDraft } from './records.ts'
import { Value } from './value.tsx'

interface EditorProps {
  /** The key of the draft in `drafts`. */
  readonly id: ByteString
  readonly initial: () => Draft
  /** Gets the key if it was saved. */
  readonly onDone: (key?: string) => void
}

export function Editor({ id, initial, onDone }: EditorProps) {
  const { api } = useSession()
  const [draft, setDraft] = useState(() => drafts.get(id) ?? initial())
  const [conflict, setConflict] = useState<{ key: string; stored: StoredValue | null }>()
  const { run, error, isBusy } = useAction()
  const edit = (change: Partial<Draft>): void => {
    drafts.set(id, { ...draft, ...change })
    setDraft({ ...draft, ...change })
  }
  const finish = (key?: string): void => {
    drafts.delete(id)
    onDone(key)
  }
  const save = async (revision: number): Promise<void> => {
    const layer = draft.revision === 0 && (await findLayer(api, unescapeBytes(draft.key)))
    if (layer)
      throw new Error(`the keys under ${layer.prefix} belong to a layer, and are read-only here`)
    const outcome = await saveDraft(api, draft, revision)
    if (outcome === 'saved') finish(draft.key)
    else setConflict({ key: draft.key, stored: outcome })
  }
  const theirs = conflict?.key === draft.key ? conflict.stored : undefined
  return (
    <Form onSubmit={() => run(() => save(draft.revision))}>
      <Fields
        draft={draft}
        exists={theirs === undefined ? draft.revision > 0 : theirs !== null}
        onEdit={edit}
      />
      {theirs !== undefined && <Conflict draft={draft} theirs={theirs} />}
      <Problem message={error} />
      <p class="actions">
        {theirs === undefined ? (
          <Button kind="main">{isBusy ? 'Saving…' : 'Save'}</Button>
        ) : (
          <Button
            key="overwrite"
            kind="danger"
            onClick={() => run(() => save(theirs?.revision ?? 0))}
          >
            {theirs ? `Overwrite revision ${count(theirs.revision)}` : 'Create the key again'}
          </Button>
        )}
        <button type="button" onClick={() => finish()}>
          Discard
        </button>
      </p>
    </Form>
  )
}

interface FieldsProps {
  readonly draft: Draft
  /** Whether a save would replace a stored value. */
  readonly exists: boolean
  readonly onEdit: (change: Partial<Draft>) => void
}

function Fields({ draft, exists, onEdit }: FieldsProps) {
  const isNew = draft.revision === 0
  const note = useMemo(() => noteFor(draft), [draft.text])
  return (
    <>
      {isNew && <Field label="Key" value={draft.key} onValue={(key) => onEdit({ key })} hasFocus />}
      <Field
        label="Value"
        rows={8}
        note={note}
        value={draft.text}
        onValue={(text) => onEdit({ text })}
        hasFocus={!isNew}
      />
      {isNew && (
        <Segments
          label="Type"
          choices={['Text', 'Counter']}
          value={draft.isCounter ? 'Counter' : 'Text'}
          onValue={(type) => onEdit({ isCounter: type === 'Counter' })}
        />
      )}
      <Field
        label="TTL"
        placeholder={exists ? 'unchanged' : 'never'}
        note={`For example 30s, 5m, 7d or never.${exists ? ' Entering one ends a lease.' : ''}`}
        value={draft.ttl}
        onValue={(ttl) => onEdit({ ttl })}
      />
    </>
  )
}

function noteFor({ text, isEscaped }: Draft): string | undefined {
  if (isEscaped) return '\\xNN stands for one byte.'
  return /^\s*[{[]/.test(text) && !isJson(text)
    ? 'This is not valid JSON. It will be stored as typed.'
    : undefined
}

function Conflict({ draft, theirs }: { draft: Draft; theirs: StoredValue | null }) {
  if (theirs === null)
    return (
      <Notice tone="warn">
        <b>Not saved:</b> the key was deleted or expired while you were editing. Creating it again
        restores neither a TTL nor a lease.
      </Notice>
    )
  return (
    <div class="framed">
      <Notice tone="warn">
        <b>Not saved:</b> the key{' '}
        {draft.revision === 0 ? 'already exists' : 'changed while you were editing'}. Your text is
        above, and the stored revision {count(theirs.revision)} is below.
      </Notice>
      <Facts facts={{ Expires: <Expiry name={unescapeBytes(draft.key)} stored={theirs} /> }} />
      {theirs.type === 'redis' ? (
        <p class="bar">It is now a Redis collection or a long string.</p>
      ) : (
        <Value label="Stored value" bytes={theirs.bytes} />
      )}
    </div>
  )
}
