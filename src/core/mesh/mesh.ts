import type { FailureDetector } from './links/failure-detector.ts'
import type { LinkLog } from './links/link-log.ts'
import type { LinkMonitor } from './links/link-monitor.ts'
import type { Relays } from './links/relays.ts'
import type { PeerLinks } from './links/seed-and-member-links.ts'
import type { Formation } from './membership/formation.ts'
import type { MapManager } from './membership/map-manager.ts'
import type { Membership } from './membership/membership.ts'
import type { Versions } from './membership/versions.ts'
import type { ClockQueries } from './time/clock-queries.ts'
import type { ClusterClock } from './time/cluster-clock.ts'

/** What a node knows of the other nodes, and how it reaches them. */
export interface Mesh {
  readonly membership: Membership
  readonly formation: Formation
  readonly maps: MapManager
  readonly versions: Versions
  readonly peerLinks: PeerLinks
  readonly detector: FailureDetector
  readonly links: LinkMonitor
  readonly linkLog: LinkLog
  readonly relays: Relays
  readonly time: ClusterClock
  readonly clockQueries: ClockQueries
}
