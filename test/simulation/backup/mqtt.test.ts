import { expect, test } from 'vitest'
import { claimPrefix } from '../../../src/client/keys/claim-prefix.ts'
import { clientKeys, LAYOUT, MESSAGES, SUBSCRIPTIONS } from '../../../src/layers/aedes/layout.ts'
import { simulate } from '../../../src/testing/simulate.ts'
import { restore, save } from '../../support/backup/stores-fixture.ts'
import { toArray } from '../../support/files/workload.ts'

const { incoming, owner, queued, sent, will, willBroker } = clientKeys('sensor')
const DATA = ['r/topic', `${SUBSCRIPTIONS}/{sensor}topic`, `${queued}b/1`]
const CONNECTION = [owner, `${sent}b/1`, will, willBroker, `${queued}b/2`]
const NEVER = [`${incoming}7`, `${MESSAGES}/batch`]

test('sessions get their data back, and keep the state of their connections', async () => {
  await simulate({ seed: 1, nodes: 1, partitions: 2 }, async ({ clients: [kv] }) => {
    await claimPrefix(kv, 'mqtt/', LAYOUT)
    const store = kv.namespace('mqtt/')
    const keys = [...DATA, ...CONNECTION, ...NEVER]
    await store.batch([...keys.map((put) => ({ put, value: 'old' })), { increment: 'b/id', by: 2 }])
    const backup = await save(kv)
    await store.batch(keys.map((key) => ({ delete: key })))
    await store.batch([owner, `${sent}b/2`, 'r/new'].map((put) => ({ put, value: 'new' })))
    await store.increment('b/id')
    const contentOf = async (prefix: string) => {
      const entries = await toArray(kv.namespace(prefix).scan({ start: 'b' }))
      return Object.fromEntries(entries.map(({ key, value }) => [key, value]))
    }
    const old = (names: string[]) => Object.fromEntries(names.map((key) => [key, 'old']))
    const common = { ...old(DATA), [`${SUBSCRIPTIONS}~`]: '' }

    expect(await restore(kv, backup, { deletesOthers: true })).toMatchObject({ deleted: 1 })
    const connection = { [owner]: 'new', [`${sent}b/2`]: 'new' }
    expect(await contentOf('mqtt/')).toEqual({ ...common, ...connection, 'b/id': 3 })

    await restore(kv, backup, { prefix: 'mqtt/', toPrefix: 'copy/' })
    expect(await contentOf('copy/')).toEqual({ ...common, ...old(CONNECTION), 'b/id': 2 })
  })
})
