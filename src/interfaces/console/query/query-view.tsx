import { useState } from 'preact/hooks'
import { Field } from '../components/controls.tsx'
import { Problem, Section } from '../components/layout.tsx'
import { Table } from '../components/table.tsx'
import { useLoad } from '../connection/session.ts'
import { linkTo, type Parameters } from '../route.ts'
import { CallForm } from './call-form.tsx'
import { ResponsePanel, useExchange } from './exchange.tsx'
import {
  EXAMPLE_BODIES,
  groupOf,
  type Inputs,
  type OpenApi,
  type Operation,
  operationsOf
} from './operations.ts'

export function QueryView({ parameters }: { parameters: Parameters }) {
  const { value: operations = [], error } = useLoad(
    async (api) => operationsOf(await api.json<OpenApi>('/openapi.json')),
    []
  )
  const [typed, setTyped] = useState<Readonly<Record<string, Inputs>>>({})
  const operation =
    operations.find(({ operationId }) => operationId === parameters.call) ?? operations[0]
  const id = operation?.operationId ?? ''
  const inputs = typed[id] ?? { body: EXAMPLE_BODIES[id] }
  return (
    <>
      <header class="head">
        <h1>Query</h1>
        <p>Send any call of the HTTP API, and copy the code for it</p>
      </header>
      <Problem message={error} />
      {operation && (
        <div class="query">
          <Calls operations={operations} selected={operation} />
          <Call
            key={id}
            operation={operation}
            inputs={inputs}
            onInputs={(changed) => setTyped({ ...typed, [id]: changed })}
          />
        </div>
      )}
    </>
  )
}

function Call(props: { operation: Operation; inputs: Inputs; onInputs: (inputs: Inputs) => void }) {
  const { exchange, send, stop } = useExchange()
  return (
    <>
      <CallForm {...props} onSend={() => send(props.operation, props.inputs)} />
      <div class="stack">
        <ResponsePanel exchange={exchange} onStop={stop} />
        <Reference operation={props.operation} />
      </div>
    </>
  )
}

/** Narrow screens show the select box, and wide ones the list. */
function Calls({
  operations,
  selected
}: {
  operations: readonly Operation[]
  selected: Operation
}) {
  const choices = operations.map(({ operationId, summary }) => [operationId, summary] as const)
  return (
    <nav class="calls" aria-label="Calls">
      <Field
        label="Call"
        choices={choices}
        value={selected.operationId}
        onValue={(call) => location.assign(linkTo('query', { call }))}
      />
      {[...Map.groupBy(operations, groupOf)].map(([group, members]) => (
        <>
          <h2>{group}</h2>
          <ul>
            {members.map((each) => (
              <li>
                <a
                  href={linkTo('query', { call: each.operationId })}
                  aria-current={each === selected}
                >
                  {each.summary} <code class="method">{each.method}</code>
                </a>
              </li>
            ))}
          </ul>
        </>
      ))}
    </nav>
  )
}

function Reference({
  operation: { description, requestBody, responses }
}: {
  operation: Operation
}) {
  const fields = Object.entries(requestBody?.content['application/json']?.schema?.properties ?? {})
  const row = (name: string, text = '') => (
    <tr>
      <th scope="row">
        <code>{name}</code>
      </th>
      <td>{withCode(text)}</td>
    </tr>
  )
  return (
    <Section title="Reference">
      {description && <p>{withCode(description)}</p>}
      {fields.length > 0 && (
        <Table class="list reference" columns={{ Field: '', Meaning: '' }}>
          {fields.map(([name, schema]) => row(name, schema.description ?? schema.title))}
        </Table>
      )}
      <Table class="list reference" columns={{ Status: '', Meaning: '' }}>
        {Object.entries(responses).map(([status, response]) => row(status, response.description))}
      </Table>
    </Section>
  )
}

const withCode = (markdown: string) =>
  markdown.split('`').map((part, i) => (i % 2 === 0 ? part : <code>{part}</code>))
