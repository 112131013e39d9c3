import { useState } from 'preact/hooks'
import { isLocal } from '../cluster/join-command.ts'
import { seedOf } from '../cluster/nodes.ts'
import { Losses } from '../cluster/settings.tsx'
import { Button, CopyButton, Field, Form, Segments } from '../components/controls.tsx'
import { Dialog } from '../components/dialog.tsx'
import { Notice, Scroll } from '../components/layout.tsx'
import { UserLines } from '../components/user-text.tsx'
import { useSession } from '../connection/session.ts'
import {
  fieldsOf,
  groupOf,
  type Inputs,
  missingPermission,
  type Operation,
  type Parameter,
  requestOf
} from './operations.ts'
import { curlOf, typeScriptOf } from './snippets.ts'

interface CallProps {
  readonly operation: Operation
  readonly inputs: Inputs
}

interface FieldsProps extends CallProps {
  readonly onInputs: (inputs: Inputs) => void
}

const LANGUAGES = ['curl', 'TypeScript'] as const

const ADVANCED = ['timeout', 'encoding', 'cursor', 'offset', 'length', 'partialAfter']

const isAdvanced = ({ name, in: location }: Parameter): boolean =>
  location === 'header' ? name !== 'if-match' : ADVANCED.includes(name)

export function CallForm({
  operation,
  inputs,
  onInputs,
  onSend
}: FieldsProps & { onSend: () => void }) {
  const { method, path, summary } = operation
  const missing = missingPermission(operation, useSession().identity)
  const [isConfirming, setConfirming] = useState(false)
  const isRisky = method === 'DELETE' || (method !== 'GET' && groupOf(operation) === 'Cluster')
  return (
    <section aria-label="Request">
      <Form onSubmit={isRisky ? () => setConfirming(true) : onSend}>
        <header>
          <h2>{summary}</h2>
          <code class="aside">
            {method} {path}
          </code>
        </header>
        <Fields operation={operation} inputs={inputs} onInputs={onInputs} />
        {missing ? (
          <Notice tone="locks">
            This call needs the <code>{missing}</code> permission.
          </Notice>
        ) : (
          <p class="actions">
            <Button kind="main">{isRisky ? 'Send…' : 'Send'}</Button>
            <span class="aside">or Ctrl+Enter</span>
          </p>
        )}
        <Code operation={operation} inputs={inputs} />
      </Form>
      {isConfirming && (
        <Dialog
          title={`${summary}?`}
          confirm={`Send ${method}`}
          isDangerous
          onConfirm={() => Promise.resolve(onSend())}
          onClose={() => setConfirming(false)}
        >
          <pre>
            {method} {requestOf(operation, inputs).target}
          </pre>
          {operation.operationId === 'setCluster' && (
            <Losses change={fieldsOf(inputs.body) ?? {}} />
          )}
        </Dialog>
      )}
    </section>
  )
}

function Fields({ operation: { parameters, requestBody }, inputs, onInputs }: FieldsProps) {
  const bind = (name: string) => ({
    label: name,
    value: inputs[name] ?? '',
    onValue: (value: string) => onInputs({ ...inputs, [name]: value })
  })
  const field = ({ name, in: location, description, schema }: Parameter) => {
    const values = schema.type === 'boolean' ? ['true', 'false'] : schema.enum
    const choices = values && ['', ...values].map((value) => [value, value || 'default'] as const)
    // The descriptions of path parameters explain the percent-encoding, which this form does
    // itself.
    const note = location === 'path' ? undefined : description?.replaceAll('`', '')
    return (
      <Field
        {...bind(name)}
        note={note}
        choices={choices}
        placeholder={String(schema.default ?? '')}
      />
    )
  }
  const optional = parameters.filter((parameter) => parameter.in !== 'path')
  return (
    <>
      {parameters.filter((parameter) => parameter.in === 'path').map(field)}
      {requestBody && <Field {...bind('body')} rows={5} note={requestBody.description} />}
      <div class="pair">{optional.filter((parameter) => !isAdvanced(parameter)).map(field)}</div>
      <details>
        <summary>More parameters</summary>
        <div class="pair">{optional.filter(isAdvanced).map(field)}</div>
      </details>
    </>
  )
}

function Code({ operation, inputs }: CallProps) {
  const { api, live, identity } = useSession()
  const [language, setLanguage] = useState<(typeof LANGUAGES)[number]>('curl')
  const node = live.cluster?.nodes.find(({ id }) => id === identity.node)
  const seed = node && isLocal(node) && !api.hasToken ? seedOf(node) : undefined
  const target = { url: api.url, hasToken: api.hasToken, seed }
  const code =
    language === 'curl'
      ? curlOf(requestOf(operation, inputs), target)
      : typeScriptOf(operation, inputs, target)
  return (
    <div class="framed">
      <div class="bar">
        <Segments label="Language" choices={LANGUAGES} value={language} onValue={setLanguage} />
        <span class="space" />
        <CopyButton text={code} name="code" />
      </div>
      <Scroll label="Code" class="value">
        <pre>
          <UserLines text={code} />
        </pre>
      </Scroll>
    </div>
  )
}
