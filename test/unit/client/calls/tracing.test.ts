import { channel } from 'node:diagnostics_channel'
import { expect, test } from 'vitest'
import { traceConnections } from '../../../../src/client/calls/tracing.ts'
import { ModelCluster } from '../routing/model-cluster.ts'

test('a link is reported when it is lost and restored, but not when the client closes', () => {
  const events: unknown[] = []
  const onEvent = (event: unknown): void => void events.push(event)
  const cluster = new ModelCluster('links', { linkObserver: traceConnections() })
  channel('keymesh:connection').subscribe(onEvent)
  cluster.link('nodeA')
  cluster.start()
  cluster.dropLink('nodeA')
  cluster.link('nodeA')
  cluster.run(100)
  cluster.router.close(() => {})
  cluster.dropLink('nodeA')
  channel('keymesh:connection').unsubscribe(onEvent)
  expect(events).toEqual([
    { type: 'lost', node: 'nodeA', reason: 'dropped' },
    { type: 'restored', node: 'nodeA' }
  ])
})
