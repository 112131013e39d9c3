import { useState } from 'preact/hooks'
import type { RowPage } from '../../../base/protocol/inspection/api.ts'
import { Search, Segments } from '../components/controls.tsx'
import { Dialog } from '../components/dialog.tsx'
import { Problem, Scroll, Section } from '../components/layout.tsx'
import { Pager } from '../components/pager.tsx'
import { UserText } from '../components/user-text.tsx'
import { useLoad } from '../connection/session.ts'
import { Value } from '../keys/value.tsx'
import { linkTo, type Parameters, parametersOf } from '../route.ts'
import { encodeText } from '../text/bytes.ts'
import { plural } from '../text/format.ts'
import { cellOf, cellText, columnsOf, type Row, type TableSummary } from './cells.ts'

const PAGE_ROWS = 50
/** Rows without a schema can each have other fields. The dialog of a row shows all of them. */
const COLUMNS_MAX = 64
const ORDERS = ['Ascending', 'Descending'] as const

interface RowsProps {
  readonly table: TableSummary
  readonly parameters: Parameters
  readonly version: number
}

export function Rows({ table, parameters, version }: RowsProps) {
  const { store, index, equals, reverse, after } = parameters
  const selection = { prefix: store, index, equals, reverse }
  const path = `/v1/tables/${encodeURIComponent(table.name)}/rows`
  const query = { ...selection, after, limit: PAGE_ROWS }
  const loaded = useLoad(
    (api, signal) => api.json<RowPage>(path, { query, signal }),
    [query, version]
  )
  const { value: page, error, isLoading } = loaded
  const [column] = table.indexes.find(({ name }) => name === index)?.on ?? table.key
  // The filter and the order can both change before the next render.
  const select = (change: Parameters): void =>
    location.replace(linkTo('tables', { ...parametersOf(location.hash), after: '', ...change }))
  const controls = (
    <>
      <Search
        label={`${column} is…`}
        value={equals ?? ''}
        onValue={(text) => select({ equals: text })}
      />
      <Segments
        label="Order"
        choices={ORDERS}
        value={reverse ? 'Descending' : 'Ascending'}
        onValue={(order) => select({ reverse: order === 'Descending' ? 'true' : '' })}
      />
    </>
  )
  return (
    <Section title="Rows" action={controls}>
      <Problem message={error} />
      {page && page.rows.length > 0 && <Grid key={after} table={table} rows={page.rows} />}
      <Pager
        key={JSON.stringify(selection)}
        cursor={after}
        next={page?.next}
        isLoading={isLoading}
        onOpen={(cursor) => location.assign(linkTo('tables', { ...parameters, after: cursor }))}
      >
        {isLoading
          ? 'Reading the rows…'
          : page && `${plural(page.rows.length, 'row')} on this page`}
      </Pager>
    </Section>
  )
}

function Grid({ table, rows }: { table: TableSummary; rows: readonly Row[] }) {
  const [opened, open] = useState<Row>()
  const all = columnsOf(table, rows)
  const [first = '', ...others] = all.slice(0, COLUMNS_MAX)
  const styleOf = (column: string): string =>
    rows.some((row) => typeof cellOf(row, column) === 'number') ? 'number' : ''
  const styles = others.map(styleOf)
  return (
    <>
      <Scroll label="Table of rows" class="grid">
        <table class="list padded">
          <thead>
            <tr>
              {[first, ...others].map((column, i) => (
                <th scope="col" class={styles[i - 1]}>
                  <UserText text={cellText(column)} />
                </th>
              ))}
            </tr>
          </thead>
          <tbody>
            {rows.map((row) => (
              <tr>
                <th scope="row">
                  <button type="button" class="quiet" onClick={() => open(row)}>
                    <UserText text={cellText(cellOf(row, first))} />
                  </button>
                </th>
                {others.map((column, i) => (
                  <Cell value={cellOf(row, column)} class={styles[i]} />
                ))}
              </tr>
            ))}
          </tbody>
        </table>
      </Scroll>
      {all.length > COLUMNS_MAX && (
        <p class="aside">
          Open a row to see its {plural(all.length - COLUMNS_MAX, 'other column')}.
        </p>
      )}
      {opened && <RowDialog row={opened} onClose={() => open(undefined)} />}
    </>
  )
}

function Cell({ value, class: className }: { value: unknown; class: string | undefined }) {
  return (
    <td class={value === null || value === '' ? `aside ${className}` : className}>
      <UserText text={cellText(value)} />
    </td>
  )
}

function RowDialog({ row, onClose }: { row: Row; onClose: () => void }) {
  return (
    <Dialog title="Row" onClose={onClose}>
      <div class="framed">
        <Value label="Content of the row" bytes={encodeText(JSON.stringify(row))} />
      </div>
    </Dialog>
  )
}
