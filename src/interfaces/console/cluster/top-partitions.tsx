import { formatRoundedSize } from '../../../base/platform/units.ts'
import type { JsonKey } from '../../../base/protocol/inspection/api.ts'
import { CAUSE_LABELS, type Cause } from '../../../base/protocol/inspection/causes.ts'
import { Scroll, Section } from '../components/layout.tsx'
import { Table } from '../components/table.tsx'
import { ShortKey } from '../components/user-text.tsx'
import { useSession } from '../connection/session.ts'
import { fromJson } from '../text/bytes.ts'
import { count } from '../text/format.ts'

const ROWS_MAX = 10
const COLUMNS = {
  Partition: '',
  Size: 'number',
  Keys: 'number',
  'Most data': '',
  Work: 'number',
  'Most work': ''
}

export function TopPartitions() {
  const { partitions = [] } = useSession().live.usage ?? {}
  if (partitions.length === 0) return null
  return (
    <Section title="Largest and busiest partitions">
      <Scroll label="Table of partitions">
        <Table columns={COLUMNS}>
          {partitions.slice(0, ROWS_MAX).map(({ partition, bytes, keys, ...row }) => (
            <tr>
              <th scope="row">{partition}</th>
              <td class="number">{bytes !== null && formatRoundedSize(bytes)}</td>
              <td class="number">{keys !== null && count(keys)}</td>
              <td>{row.sizeCause && <CauseName {...row.sizeCause} />}</td>
              <td class="number">{Math.round(100 * row.workShare)}%</td>
              <td>{row.workCause && <CauseName {...row.workCause} />}</td>
            </tr>
          ))}
        </Table>
      </Scroll>
      <p class="aside">The work is estimated from a sample of the last ten minutes.</p>
    </Section>
  )
}

function CauseName({ kind, name }: { kind: Cause['kind']; name: JsonKey }) {
  return (
    <>
      {CAUSE_LABELS[kind]} <ShortKey bytes={fromJson(name)} />
    </>
  )
}
