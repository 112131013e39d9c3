import { mkdirSync, mkdtempSync, rmSync } from 'node:fs'
import { tmpdir } from 'node:os'
import { join } from 'node:path'
import { afterAll, expect, test } from 'vitest'
import { planDev } from '../../../../src/cli/node/dev-plan.ts'
import {
  saveBootstrapMap,
  saveIdentity,
  saveMap
} from '../../../../src/core/mesh/identity/identity.ts'
import { openFiles } from '../../../../src/core/storage/disk/files.ts'
import { clusterMap, nodeRecord } from '../../../support/state/cluster-maps.ts'

const directory = mkdtempSync(join(tmpdir(), 'keymesh-dev-plan-'))
afterAll(() => rmSync(directory, { recursive: true }))

test('the first node uses the requested address, which must be loopback', async () => {
  const request = { data: join(directory, 'data'), nodes: 2, http: '127.0.0.1:0' }
  const [first, second] = await planDev({ ...request, listen: '127.0.0.1:34567' })
  expect(first?.listen).toBe('/ip4/127.0.0.1/tcp/34567')
  expect(second?.listen).toMatch(/^\/ip4\/127\.0\.0\.1\/tcp\/(?!34567$)\d+$/)
  await expect(planDev({ ...request, listen: '0.0.0.0:34567' })).rejects.toThrow(
    'listen: keymesh dev'
  )
})

const DEFAULTS = { data: join(directory, 'data'), nodes: 1, http: 'off', listen: '127.0.0.1:0' }

test('port 0 is replaced by a free port, which other nodes can dial', async () => {
  expect((await planDev(DEFAULTS))[0]?.listen).toMatch(/\/tcp\/[1-9]\d*$/)
})

/** Node n has a map with the first `listed[n - 1]` nodes, or none for 0. */
function dataWithMaps(listed: readonly number[], save = saveMap): string {
  const data = mkdtempSync(join(directory, 'interrupted-'))
  const nodes = listed.map((_, i) => nodeRecord(`peer-${i + 1}`))
  for (const [i, { id, storeId }] of nodes.entries()) {
    const log = join(data, i === 0 ? '' : `node-${i + 1}`, 'log')
    mkdirSync(log, { recursive: true })
    const disk = openFiles(log)
    const map = clusterMap(nodes.slice(0, listed[i]), [['peer-1'], ['peer-1']])
    const clusterId = map.nodes.length > 0 ? map.clusterId : ''
    saveIdentity(disk, {
      nodeId: id,
      storeId,
      clusterId,
      bootCount: 1,
      logBorn: false,
      damaged: []
    })
    if (map.nodes.length > 0) save(disk, map)
    disk.close()
  }
  return data
}

test.each([
  ['no cluster has formed', [0, 0, 0], 1],
  ['only the first node has stored the map', [3, 0, 0], 3],
  ['the last node has not stored the map', [3, 3, 0], 3],
  ['the first node has an older map', [2, 3, 3], 3],
  ['the other nodes were never admitted', [1, 0, 0], 1]
])('an interrupted start is resumed with all members if %s', async (_, listed, count) => {
  const data = dataWithMaps(listed)
  expect(await planDev({ ...DEFAULTS, data, nodes: undefined })).toHaveLength(count)
})

test('a first node that was killed between saving its two maps gets all members', async () => {
  const data = dataWithMaps([3, 0, 0], saveBootstrapMap)
  expect(await planDev({ ...DEFAULTS, data, nodes: undefined })).toHaveLength(3)
})

test('a file is rejected as the data directory', async () => {
  await expect(planDev({ ...DEFAULTS, data: import.meta.filename })).rejects.toMatchObject({
    name: 'InvalidOptions',
    message: expect.stringContaining('not a directory')
  })
})

test.each([0, 34_567, 65_535])('with port %i, no node takes a default port', async (port) => {
  const nodes = await planDev({ ...DEFAULTS, nodes: 3, http: '0', listen: `127.0.0.1:${port}` })
  expect(JSON.stringify(nodes)).not.toMatch(/[:/][678]10\d"/)
})

test('the other nodes avoid the ports that are requested for the first', async () => {
  const adjacent = { listen: '127.0.0.1:24567', http: '24568', redis: '24569' }
  const [, ...others] = await planDev({ ...DEFAULTS, nodes: 3, ...adjacent })
  expect(JSON.stringify(others)).not.toMatch(/[:/]2456[789]"/)
})
