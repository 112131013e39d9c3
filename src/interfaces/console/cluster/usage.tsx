import { Problem, Section } from '../components/layout.tsx'
import { Table } from '../components/table.tsx'
import { ShortKey } from '../components/user-text.tsx'
import { useSession } from '../connection/session.ts'
import { fromJson } from '../text/bytes.ts'
import { count } from '../text/format.ts'
import { MissingNodes } from './activity.tsx'

const ROWS_MAX = 10
const USER_COLUMNS = { User: '', Requests: 'number', Denied: 'number', Limited: 'number' }
const KEY_COLUMNS = { Key: '', 'Requests per minute': 'number' }

export function Usage() {
  const { live, failures } = useSession()
  const { users = [], keys = [] } = live.usage ?? {}
  return (
    <div class="thirds">
      <Section title="Busiest users">
        <Problem message={failures.usage} />
        {users.length > 0 && (
          <Table columns={USER_COLUMNS}>
            {users.slice(0, ROWS_MAX).map(({ user, requests, denied, limited }) => (
              <tr>
                <th scope="row">{user}</th>
                {[requests, denied, limited].map((value) => (
                  <td class="number">{count(value)}</td>
                ))}
              </tr>
            ))}
          </Table>
        )}
        <p class="aside">Since each node started, if the cluster has users.</p>
        <MissingNodes report={live.usage} />
      </Section>
      <Section title="Busiest keys">
        {keys.length > 0 && (
          <Table columns={KEY_COLUMNS}>
            {keys.slice(0, ROWS_MAX).map(({ key, perMinute }) => (
              <tr>
                <th scope="row">
                  <ShortKey bytes={fromJson(key)} />
                </th>
                <td class="number">{count(perMinute)}</td>
              </tr>
            ))}
          </Table>
        )}
        <p class="aside">Estimated from a sample, which misses keys with few requests.</p>
      </Section>
    </div>
  )
}
