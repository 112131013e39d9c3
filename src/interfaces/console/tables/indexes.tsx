import { Section } from '../components/layout.tsx'
import { Table } from '../components/table.tsx'
import { UserText } from '../components/user-text.tsx'
import { linkTo, type Parameters } from '../route.ts'
import type { TableSummary } from './cells.ts'

const COLUMNS = { Index: '', Columns: '', Kind: '' }

/** The links choose the index by which the rows are sorted and searched. */
export function Indexes({ table, parameters }: { table: TableSummary; parameters: Parameters }) {
  const { store, index = '' } = parameters
  const primary = { name: '', on: table.key, unique: true, state: 'ready' } as const
  return (
    <Section title="Indexes" note="Choose one to sort and search by it.">
      <Table class="list padded indexes" columns={COLUMNS}>
        {[primary, ...table.indexes].map(({ name, on, unique, state }) => (
          <tr key={name}>
            <th scope="row">
              {state === 'ready' ? (
                <a
                  href={linkTo('tables', { store, table: table.name, index: name })}
                  aria-current={name === index}
                >
                  <UserText text={name || 'Primary key'} />
                </a>
              ) : (
                <UserText text={name} />
              )}
            </th>
            <td>
              <UserText text={on.join(', ')} />
            </td>
            <td>
              {unique ? 'unique' : 'not unique'}
              {state !== 'ready' && <span class="is-warn">, {state}</span>}
            </td>
          </tr>
        ))}
      </Table>
    </Section>
  )
}
