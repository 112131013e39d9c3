import { setTimeout as delay } from 'node:timers/promises'
import { connect } from '../../src/client/index.ts'
import { launchChromium } from '../support/processes/chromium.ts'
import { NodeSandbox, READY_MS_MAX } from '../support/processes/harness.ts'

// `npm run screenshot` writes the picture for the README. It shows a real cluster under a light
// load, after one of its nodes has been killed.

const FILE = 'docs/images/console.png'
const ZONES = ['a', 'a', 'b', 'b', 'c', 'c']
const CLIENTS = 4
const BEFORE_KILL_MS = 25_000
const AFTER_KILL_MS = 20_000

async function startCluster(sandbox: NodeSandbox) {
  const start = (i: number, ...args: string[]) =>
    sandbox.start(`node-${i}`, ['--zone', `zone-${ZONES[i]}`, ...args])
  const first = start(0, '--bootstrap', '--expect', String(ZONES.length))
  const seeds = await first.listening()
  const nodes = [first, ...ZONES.slice(1).map((_, i) => start(i + 1, '--seed', seeds))]
  const [url] = await Promise.all(nodes.map((node) => node.ready(READY_MS_MAX)))
  return { nodes, url, seeds }
}

async function runLoad(seeds: string, stopped: AbortSignal): Promise<void> {
  const kv = await connect({ seeds, timeout: READY_MS_MAX })
  const runClient = async (client: number): Promise<void> => {
    for (let i = client; !stopped.aborted; i += CLIENTS) {
      await kv.put(`user:${i % 300}`, { orders: i })
      await Promise.all(Array.from({ length: 40 }, (_, n) => kv.get(`user:${(i * n) % 300}`)))
      if (i % 3 === 0) await kv.batch([{ increment: `stock:${i}` }, { increment: `sold:${i}` }])
      await delay(100)
    }
  }
  await Promise.all(Array.from({ length: CLIENTS }, (_, client) => runClient(client)))
  await kv.close()
}

const browser = await launchChromium()
const sandbox = new NodeSandbox()
try {
  const { nodes, url, seeds } = await startCluster(sandbox)
  const page = await browser.newPage({
    viewport: { width: 1400, height: 730 },
    deviceScaleFactor: 1.5,
    reducedMotion: 'reduce'
  })
  const done = new AbortController()
  const capture = async (): Promise<void> => {
    await page.goto(`${url}/ui/`)
    await delay(BEFORE_KILL_MS)
    nodes[3]?.kill('SIGKILL')
    await delay(AFTER_KILL_MS)
    await page.getByText('All data is available, but').waitFor()
    await page.screenshot({ path: FILE })
    done.abort()
  }
  await Promise.all([runLoad(seeds, done.signal), capture()])
  console.log(`wrote ${FILE}`)
} finally {
  await sandbox[Symbol.asyncDispose]()
  await browser.close()
}
