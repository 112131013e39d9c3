import type { OpenTransaction } from '../../../base/protocol/inspection/api.ts'
import { Problem, Section } from '../components/layout.tsx'
import { Table } from '../components/table.tsx'
import { ShortKey } from '../components/user-text.tsx'
import { useSession } from '../connection/session.ts'
import { fromBase64url } from '../text/bytes.ts'
import { count, latency, plural } from '../text/format.ts'

const STATES: Readonly<Record<OpenTransaction['state'], string>> = {
  locking: 'running under a lock',
  pending: 'waiting for votes',
  committed: 'committed, being applied',
  aborted: 'aborted, being undone'
}

export function Transactions() {
  const { live, failures } = useSession()
  const { transactions = [], time = 0 } = live.transactions ?? {}
  return (
    <Section title="Open transactions" note="oldest first">
      <Problem message={failures.transactions} />
      {live.transactions && transactions.length === 0 && (
        <p class="aside">No transaction holds a key at the moment.</p>
      )}
      {transactions.length > 0 && (
        <Table class="keys is-tall" columns={{ 'Keys held': '', Blocks: 'is-wide', Age: 'number' }}>
          {transactions.map((transaction) => (
            <Row transaction={transaction} time={time} />
          ))}
        </Table>
      )}
    </Section>
  )
}

function Row({ transaction, time }: { transaction: OpenTransaction; time: number }) {
  const { id, state, keys, keyCount, blocked, blockedMs, since } = transaction
  return (
    <tr>
      <th scope="row">
        {keys.map(({ key, access }) => (
          <span class="token" title={access}>
            <ShortKey bytes={fromBase64url(key)} />
          </span>
        ))}
        {keyCount > keys.length && <small>{count(keyCount - keys.length)} not shown</small>}
        <small class="below who" title={id}>
          {STATES[state]}, <code>{id}</code>
        </small>
      </th>
      <td>
        {blocked === 0 ? (
          'nothing'
        ) : (
          <>
            <b>{plural(blocked, 'request')}</b>
            <small class="below">for up to {latency(blockedMs)}</small>
          </>
        )}
      </td>
      <td class="number">{latency(Math.max(1, time - since))}</td>
    </tr>
  )
}
