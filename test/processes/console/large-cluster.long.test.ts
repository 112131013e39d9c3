import { expect, test } from 'vitest'
import { button, expectAccessible, expectText, link, region, useBrowser } from './console-page.ts'
import { startSampleNode } from './sample-node.ts'

const open = useBrowser()

test('a large cluster is shown by zone, with its history, moves and transactions', async () => {
  await using node = await startSampleNode(27)
  const page = await open(`${node.url}/ui/`)
  const map = region(page, 'Where the data is')
  await expectText(map, /16 per column.* zone-1 1 down/)
  expect(await map.getByRole('rowheader').count()).toBe(4)
  await button(page, 'zone-1').click()
  await expectText(map, 'node-4 down')
  await expectText(page.getByRole('status'), 'Redis database 0 has outgrown')
  await expectText(region(page, 'Errors by code'), 'timeout 4')
  await page.getByRole('slider', { name: 'Time' }).press('Home')
  await expectText(region(page, 'Requests'), '40.0 k')
  await expectAccessible(page)
  await link(page, /^Cluster/).click()
  await expectText(region(page, 'Moving replicas'), 'Partition 5 to node-1 512 MiB of 1.0 GiB')
  await expectText(region(page, 'Slow requests'), 'put cart:7 ok on node-1, 90% on the disk')
  await expectAccessible(page)
  await link(page, 'Locks').click()
  await expectText(region(page, 'Open transactions'), /stock:tea.* 3 requests for up to 1,900 ms/)
})
