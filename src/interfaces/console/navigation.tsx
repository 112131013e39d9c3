import type { ClusterStatus } from '../../base/protocol/inspection/api.ts'
import { downNodes } from './cluster/nodes.ts'
import { Icon } from './components/icon.tsx'
import { type Session, useLoad } from './connection/session.ts'
import { toggleTheme } from './preferences.ts'
import { type CustomStores, linkTo, type ViewName, viewsFor } from './route.ts'
import { findCustomStores } from './stores.ts'

export const TITLES: Readonly<Record<ViewName, string>> = {
  overview: 'Overview',
  keys: 'Keys',
  tables: 'Tables',
  files: 'Files',
  redis: 'Redis',
  queues: 'Queues',
  locks: 'Locks',
  cluster: 'Cluster',
  query: 'Query'
}

interface NavigationProps {
  readonly view: ViewName
  readonly session: Session | undefined
  readonly onSignOut: () => void
}

export function Navigation({ view, session, onSignOut }: NavigationProps) {
  return (
    <nav class="side" aria-label="Console">
      <button type="button" class="skip" onClick={() => document.querySelector('main')?.focus()}>
        Skip to content
      </button>
      <Brand clusterId={session?.identity.clusterId} />
      {session && <Menu view={view} session={session} />}
      <div class="side-end">
        {session && <LinkState session={session} />}
        {session?.api.hasToken && (
          <button type="button" class="quiet" onClick={onSignOut}>
            <Icon name="exit" />
            Sign out {session.identity.user}
          </button>
        )}
        <button type="button" class="quiet" onClick={toggleTheme}>
          <Icon name="theme" />
          Light or dark
        </button>
      </div>
    </nav>
  )
}

function Menu({ view, session }: { view: ViewName; session: Session }) {
  const { identity } = session
  const { value, isLoading } = useLoad<CustomStores>(
    (api, signal, show) => findCustomStores(api, identity, signal, show),
    [identity.read]
  )
  const stores = isLoading ? undefined : value
  return (
    <ul>
      {viewsFor(identity, stores).map((name) => (
        <li key={name}>
          <a href={linkTo(name, { store: stores?.[name] })} aria-current={name === view && 'page'}>
            <Icon name={name} />
            {TITLES[name]}
            {name === 'cluster' && <ClusterBadge cluster={session.live.cluster} />}
          </a>
        </li>
      ))}
    </ul>
  )
}

function Brand({ clusterId }: { clusterId: string | undefined }) {
  const offsets = [0, 7, 14]
  return (
    <a class="brand" href="#/">
      <svg class="mark" viewBox="0 0 19 19" aria-hidden="true">
        {offsets.map((y) =>
          offsets.map((x) => (
            <rect class={x === y ? 'lead' : ''} x={x} y={y} width={5} height={5} rx={1} />
          ))
        )}
      </svg>
      <span>
        <b>KeyMesh</b>{' '}
        {clusterId && <small title={clusterId}>cluster {clusterId.slice(0, 8)}</small>}
      </span>
    </a>
  )
}

function ClusterBadge({ cluster }: { cluster: ClusterStatus | undefined }) {
  if (cluster === undefined) return null
  const down = downNodes(cluster).length
  if (down > 0) return <em class="is-bad">{down} down</em>
  return cluster.moves.running > 0 ? <em class="is-busy">moving</em> : null
}

function LinkState({ session: { status, identity, nameOf } }: { session: Session }) {
  return (
    <p class={status === 'live' ? 'link-state' : 'link-state is-off'}>
      <i />
      {status === 'live' ? (
        <span>
          Live via <b>{nameOf(identity.node)}</b>
        </span>
      ) : (
        <span>Not connected</span>
      )}
    </p>
  )
}
