import type { FunctionComponent } from 'preact'
import { useEffect, useLayoutEffect, useMemo, useState } from 'preact/hooks'
import type { Identity } from '../../base/protocol/inspection/api.ts'
import { ClusterView } from './cluster/cluster-view.tsx'
import { downNodes, fateOf, nodeNames } from './cluster/nodes.ts'
import { StandbyNotice } from './cluster/standby-notice.tsx'
import { Notice } from './components/layout.tsx'
import {
  type Connection,
  type ConnectionState,
  nodeUrls,
  type Subscription
} from './connection/connection.ts'
import { SessionContext, useSession } from './connection/session.ts'
import { Downloads } from './files/downloads.tsx'
import { FilesView } from './files/files-view.tsx'
import { KeysView, keysSubscription } from './keys/keys-view.tsx'
import { drafts } from './keys/records.ts'
import { LocksView, locksSubscription } from './locks/locks-view.tsx'
import { Navigation, TITLES } from './navigation.tsx'
import { Overview } from './overview/overview.tsx'
import { savePreference } from './preferences.ts'
import { QueryView } from './query/query-view.tsx'
import { QueuesView } from './queues/queues-view.tsx'
import { RedisView } from './redis/redis-view.tsx'
import { type Parameters, useRoute, type ViewName } from './route.ts'
import { SignIn } from './sign-in.tsx'
import { TablesView } from './tables/tables-view.tsx'
import { clock, sentence } from './text/format.ts'

const CONSOLE_LINKS_MAX = 5

type View = readonly [
  FunctionComponent<{ parameters: Parameters }>,
  (parameters: Parameters, identity?: Identity) => Subscription
]

const VIEWS: Readonly<Record<ViewName, View>> = {
  overview: [Overview, () => ({ topics: ['stats', 'load', 'history', 'events'] })],
  keys: [KeysView, keysSubscription],
  tables: [TablesView, () => ({ topics: [] })],
  files: [FilesView, () => ({ topics: [] })],
  redis: [RedisView, () => ({ topics: [] })],
  queues: [QueuesView, ({ queue }) => ({ topics: queue ? [] : ['queues'] })],
  locks: [LocksView, locksSubscription],
  cluster: [ClusterView, () => ({ topics: ['stats', 'load', 'plan', 'slow', 'events', 'usage'] })],
  query: [QueryView, () => ({ topics: [] })]
}

export function App({ connection }: { connection: Connection }) {
  const { view, parameters } = useRoute(connection.state.live.whoami)
  const [Content, subscriptionOf] = VIEWS[view]
  const state = useConnection(connection, subscriptionOf(parameters, connection.state.live.whoami))
  const { whoami: identity, cluster } = state.live
  const nameOf = useMemo(() => nodeNames(cluster, identity), [cluster, identity])
  const session = identity && { ...state, identity, nameOf, reloadLocks: connection.reloadLocks }
  const down = cluster === undefined ? 0 : downNodes(cluster).length
  useEffect(() => {
    document.title = `${down > 0 ? `${down} down · ` : ''}${TITLES[view]} · KeyMesh`
  }, [view, down])
  useLayoutEffect(() => void scrollTo(0, 0), [view])
  const setToken = (token: string): void => {
    if (token === '') drafts.clear()
    savePreference('token', token)
    connection.setToken(token)
  }
  return (
    <SessionContext.Provider value={session}>
      <Navigation view={view} session={session} onSignOut={() => setToken('')} />
      <main tabIndex={-1} class={state.status === 'lost' ? 'is-offline' : ''}>
        {session && <ConnectionNotice onDismiss={() => connection.dismissLostNode()} />}
        {session && cluster && <StandbyNotice cluster={cluster} />}
        {session ? (
          <Downloads>
            <Content parameters={parameters} />
          </Downloads>
        ) : (
          <SignIn state={state} onToken={setToken} />
        )}
      </main>
    </SessionContext.Provider>
  )
}

function useConnection(connection: Connection, subscription: Subscription): ConnectionState {
  const [state, setState] = useState(connection.state)
  // The stream is also reopened when the user gains the permission for more topics.
  const lacksMonitor = state.live.whoami?.monitor === false
  const lacksAdmin = state.live.whoami?.admin === false
  useLayoutEffect(() => {
    connection.onChange = () => setState(connection.state)
    // Hidden tabs close their streams, because a browser opens only six connections to one host.
    const update = (): void =>
      document.hidden ? connection.pause() : connection.subscribe(subscription)
    update()
    document.addEventListener('visibilitychange', update)
    return () => document.removeEventListener('visibilitychange', update)
  }, [JSON.stringify(subscription), lacksMonitor, lacksAdmin])
  return state
}

function ConnectionNotice({ onDismiss }: { onDismiss: () => void }) {
  const { status, problem, lostNode, identity, live, now, nameOf } = useSession()
  if (status === 'lost') {
    return (
      <Notice tone="warn">
        <b>No connection to {nameOf(identity.node)}.</b> Trying all nodes in turn. This page shows
        the state at {clock(now)}.
        <small class="below" aria-live="off">
          {sentence(problem)}
        </small>
        <OtherConsoles />
      </Notice>
    )
  }
  const fate = lostNode && fateOf(lostNode, identity, live.cluster)
  if (!lostNode || !fate) return null
  return (
    <Notice
      tone="busy"
      action={
        <button type="button" onClick={onDismiss}>
          Dismiss
        </button>
      }
    >
      <b>
        {nameOf(lostNode)} {fate}.
      </b>{' '}
      This page continues through {nameOf(identity.node)}.
    </Notice>
  )
}

/**
 * A page cannot continue through a node whose certificate the browser does not trust. The user can
 * still open the console there.
 */
function OtherConsoles() {
  const { identity, api } = useSession()
  const urls = nodeUrls(identity)
    .filter((url) => url !== api.url)
    .slice(0, CONSOLE_LINKS_MAX)
  if (urls.length === 0) return null
  return (
    <span class="below">
      Or open the console of another node:{' '}
      {urls.map((url, i) => (
        <>
          {i > 0 && ', '}
          <a href={`${url}/ui/${location.hash}`}>{new URL(url).host}</a>
        </>
      ))}
    </span>
  )
}
