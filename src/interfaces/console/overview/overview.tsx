import type { ClusterStatus } from '../../../base/protocol/inspection/api.ts'
import { Events, MissingNodes } from '../cluster/activity.tsx'
import { NoClusterStatus } from '../cluster/cluster-view.tsx'
import { Icon } from '../components/icon.tsx'
import { Notice, Problem, Section } from '../components/layout.tsx'
import { useSession } from '../connection/session.ts'
import { linkTo } from '../route.ts'
import { clock, count, sentence } from '../text/format.ts'
import { Charts } from './charts.tsx'
import { healthOf } from './health.ts'
import { PartitionMap } from './partition-map.tsx'
import { RoundTrips } from './round-trips.tsx'

export function Overview() {
  const { live, failures, identity } = useSession()
  const { cluster, load } = live
  if (cluster === undefined || !identity.monitor) return <NoClusterStatus title="Overview" />
  return (
    <>
      <Summary cluster={cluster} />
      <Problem message={failures.stats ?? failures.history ?? failures.load} />
      {load?.warnings.map(({ message }) => (
        <Notice tone="warn">{sentence(message)}</Notice>
      ))}
      <Charts />
      <PartitionMap cluster={cluster} />
      <div class="thirds">
        <RoundTrips cluster={cluster} />
        <ErrorCodes />
        <Events limit={5} />
      </div>
    </>
  )
}

function Summary({ cluster }: { cluster: ClusterStatus }) {
  const { status, now, live, nameOf } = useSession()
  const { tone, headline, consequence, action } = healthOf(cluster, nameOf)
  const isLive = status === 'live'
  const isEmpty = !cluster.standby && live.load?.keys.every((keys) => keys === 0)
  return (
    <div class="verdict" role="status">
      <Icon name={isLive ? tone : 'unknown'} />
      <div>
        <h1>{isLive ? headline : 'The state of the cluster is unknown.'}</h1>
        {isLive ? (
          <p>
            {consequence} {action && <a href={linkTo('cluster')}>{action}</a>}
            {!action && isEmpty && <a href={linkTo('keys')}>Write the first key</a>}
          </p>
        ) : (
          <p>
            The last report, at {clock(now)}, was: “{headline}”
          </p>
        )}
      </div>
    </div>
  )
}

function ErrorCodes() {
  const { history } = useSession().live
  const codes = Object.entries(history?.errorCodes ?? {}).sort(([, a], [, b]) => b - a)
  return (
    <Section title="Errors by code" note="last hour, or since a node started">
      <MissingNodes report={history} />
      {history?.unreachable.length === 0 && codes.length === 0 && (
        <p class="aside">No request has failed.</p>
      )}
      <table class="list">
        <tbody>
          {codes.map(([code, failed]) => (
            <tr>
              <th scope="row">
                <code>{code}</code>
              </th>
              <td class="number">{count(failed)}</td>
            </tr>
          ))}
        </tbody>
      </table>
    </Section>
  )
}
