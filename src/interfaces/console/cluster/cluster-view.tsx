import { describeTwoPhaseShare } from '../../../base/protocol/health/load.ts'
import type { ClusterStats, ClusterStatus } from '../../../base/protocol/inspection/api.ts'
import { Notice, Problem } from '../components/layout.tsx'
import { useSession } from '../connection/session.ts'
import { linkTo } from '../route.ts'
import { plural } from '../text/format.ts'
import { Events, SlowRequests } from './activity.tsx'
import { AdviceList } from './advice.tsx'
import { NodeTable } from './node-table.tsx'
import { membersOf } from './nodes.ts'
import { Progress } from './plan.tsx'
import { Settings } from './settings.tsx'
import { TopPartitions } from './top-partitions.tsx'
import { Usage } from './usage.tsx'

export function ClusterView() {
  const { live, identity, failures } = useSession()
  const { cluster, plan } = live
  if (cluster === undefined || !identity.monitor) return <NoClusterStatus title="Cluster" />
  return (
    <>
      <header class="head">
        <h1>Cluster</h1>
        <p>{describe(cluster)}</p>
        <p>Two-phase commit: {describeTransactions(cluster, live.stats)}</p>
      </header>
      {!identity.admin && (
        <Notice tone="locks">Your roles let you see the cluster, but not change it.</Notice>
      )}
      <Problem message={failures.stats ?? failures.plan} />
      <NodeTable cluster={cluster} />
      <AdviceList cluster={cluster} />
      {plan && plan.moves.length > 0 && <Progress plan={plan} />}
      <div class="thirds">
        <Settings cluster={cluster} />
        <SlowRequests />
        <Events limit={20} />
      </div>
      {identity.admin && <Usage />}
      {identity.admin && <TopPartitions />}
    </>
  )
}

function describe(cluster: ClusterStatus): string {
  const { partitions, replicas } = cluster.settings
  const nodes = plural(membersOf(cluster).length, 'node')
  return `${nodes}, ${plural(partitions, 'partition')}, replication factor ${replicas}`
}

function describeTransactions(cluster: ClusterStatus, stats: ClusterStats | undefined): string {
  const loads = new Map(stats?.nodes.map(({ id, load }) => [id, load]))
  return describeTwoPhaseShare(membersOf(cluster).map(({ id }) => loads.get(id) ?? null))
}

export function NoClusterStatus({ title }: { title: string }) {
  const { identity, failures } = useSession()
  if (identity.monitor) return <Problem message={failures.cluster} />
  return (
    <>
      <h1>{title}</h1>
      <Notice tone="locks">
        This view needs the <code>monitor</code> permission.{' '}
        <a href={linkTo('keys')}>Browse your keys</a>
      </Notice>
    </>
  )
}
