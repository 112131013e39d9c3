import { expect, test } from 'vitest'
import { LinkLog } from '../../../../../src/core/mesh/links/link-log.ts'
import { RecordingLogger } from '../../../../support/server/recording-logger.ts'

test('logs node links at level info and client links at level debug', () => {
  const log = new RecordingLogger()
  const links = new LinkLog(log)
  links.onLinkUp({
    peer: 'a',
    role: 'node',
    hello: new Uint8Array(0),
    address: '/ip4/1.2.3.4/tcp/1'
  })
  links.onLinkUp({ peer: 'c', role: 'client', hello: new Uint8Array(0), address: undefined })
  links.onLinkDown('a', 'silent', true)
  links.onLinkDown('c', 'closed by the peer', false)
  expect(log.lines).toEqual([
    {
      level: 'info',
      event: 'link up',
      fields: { peer: 'a', role: 'node', address: '/ip4/1.2.3.4/tcp/1' }
    },
    { level: 'debug', event: 'link up', fields: { peer: 'c', role: 'client' } },
    { level: 'info', event: 'link down', fields: { peer: 'a', reason: 'silent' } },
    { level: 'debug', event: 'link down', fields: { peer: 'c', reason: 'closed by the peer' } }
  ])
})

test('logs a repeated refusal once, with an explanation', () => {
  const log = new RecordingLogger()
  const links = new LinkLog(log)
  for (let i = 0; i < 5; i++) links.onPeerRefused('a', 'wrong_cluster')
  for (let i = 0; i < 5; i++) links.onRefusedBy('b', 'stale_disk')
  expect(links.refusedCount).toBe(5)
  expect(log.of('peer refused')).toEqual([
    { peer: 'a', reason: 'wrong_cluster, the node belongs to another cluster' }
  ])
  expect(log.of('refused by peer')).toHaveLength(1)
  expect(links.reasons).toHaveLength(1)
  links.onAcceptedBy('b')
  expect(links.reasons).toEqual([])
  links.onRefusedBy('b', 'stale_disk')
  expect(log.of('refused by peer')).toHaveLength(2)
})

test('logs a dial failure again only when the reason changes', () => {
  const log = new RecordingLogger()
  const links = new LinkLog(log)
  const address = '/ip4/1.2.3.4/tcp/1'
  for (let i = 0; i < 3; i++) links.onDialFailed(address, 'refused')
  links.onDialFailed(address, 'wrong-key')
  links.onDialFailed(address, 'self')
  links.onLinkUp({ peer: 'a', role: 'node', hello: new Uint8Array(0), address })
  links.onDialFailed(address, 'wrong-key')
  const failures = log.lines.filter(({ event }) => event === 'dial failed')
  expect(failures.map(({ level, fields }) => [level, fields.failure])).toEqual([
    ['info', 'refused'],
    ['warn', 'wrong-key'],
    ['warn', 'wrong-key']
  ])
  expect(failures[1]?.fields.advice).toMatch(/cluster key/)
})

test('remembers a bounded number of peers', () => {
  const links = new LinkLog(new RecordingLogger())
  for (let i = 0; i < 3_000; i++) links.onRefusedBy(`node ${i}`, 'wrong_cluster')
  expect(links.reasons.length).toBeLessThanOrEqual(1_000)
})
