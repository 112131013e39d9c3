import type { ClusterStatus } from '../../../base/protocol/inspection/api.ts'
import { sortedMembers } from '../cluster/nodes.ts'
import { Section } from '../components/layout.tsx'
import { useSession } from '../connection/session.ts'
import { latency, plural } from '../text/format.ts'

const PAIRS_MAX = 5

export function RoundTrips({ cluster }: { cluster: ClusterStatus }) {
  const { live, nameOf } = useSession()
  const ids = sortedMembers(cluster, nameOf)
    .filter(({ reachable }) => reachable)
    .map(({ id }) => id)
  const measured = new Map(live.stats?.nodes.map(({ id, roundTripMs }) => [id, roundTripMs]))
  const pairs = ids.flatMap((a, i) =>
    ids.slice(i + 1).flatMap((b) => {
      const ms = measured.get(a)?.[b] ?? measured.get(b)?.[a]
      return ms === undefined ? [] : { a, b, ms }
    })
  )
  const sorted = pairs.toSorted((x, y) => y.ms - x.ms)
  const isCut = pairs.length > PAIRS_MAX
  const median = latency(sorted[Math.floor(sorted.length / 2)]?.ms ?? 0)
  return (
    <Section
      title="Round trips"
      note={
        isCut ? `slowest of ${plural(pairs.length, 'link')}; median ${median}` : 'between nodes'
      }
    >
      {pairs.length === 0 && <p class="aside">No link has been measured.</p>}
      <table class="list">
        <tbody>
          {(isCut ? sorted.slice(0, PAIRS_MAX) : pairs).map(({ a, b, ms }) => (
            <tr>
              <th scope="row">
                {nameOf(a)} <span class="aside">to</span> {nameOf(b)}
              </th>
              <td class="number">{latency(ms)}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </Section>
  )
}
