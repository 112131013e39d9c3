import { describe, test } from 'vitest'
import { NodeSandbox, put, READY_MS_MAX } from '../../support/processes/harness.ts'
import { expectText, link, region, useBrowser } from './console-page.ts'

// One page in a real browser. The long tests of this folder cover all views.

describe('in a browser', () => {
  const open = useBrowser()

  test('the console lists a key and shows its value', async () => {
    await using sandbox = new NodeSandbox()
    const url = await sandbox
      .start('node', ['--bootstrap', '--partitions', '2'])
      .ready(READY_MS_MAX)
    await put(url, 'greeting', 'hello from a test')
    const page = await open(url)
    await link(page, 'Keys').click()
    await link(page, 'greeting').click()
    await expectText(region(page, 'Value'), 'hello from a test')
  })
})
