import { setTimeout as delay } from 'node:timers/promises'
import { connect } from '../../src/client/index.ts'
import { launchChromium } from '../processes/console/chromium.ts'
import { NodeSandbox, READY_MS_MAX } from '../processes/harness.ts'

// `npm run screenshot` writes the picture for the README. It shows a real cluster under a light
// load, after one of its nodes has been killed.

const FILE = 'docs/images/console.png'
const ZONES = ['a', 'a', 'b', 'b', 'c', 'c']
const CLIENTS = 4
const BEFORE_KILL_MS = 25_000
const AFTER_KILL_MS = 20_000

await using sandbox = new NodeSandbox()
const start = (i: number, ...args: string[]) =>
  sandbox.start(`node-${i}`, ['--zone', `zone-${ZONES[i]}`, ...args])
const first = start(0, '--bootstrap', '--expect', String(ZONES.length))
const seeds = await first.listening()
const others = ZONES.slice(1).map((_, i) => start(i + 1, '--seed', seeds))
const [url] = await Promise.all([first, ...others].map((node) => node.ready(READY_MS_MAX)))
await using kv = await connect({ seeds, timeout: READY_MS_MAX })
let isRunning = true

async function runClient(client: number): Promise<void> {
  for (let i = client; isRunning; i += CLIENTS) {
    await kv.put(`user:${i % 300}`, { orders: i })
    await Promise.all(Array.from({ length: 12 }, (_, n) => kv.get(`user:${(i * n) % 300}`)))
    if (i % 3 === 0)
      await kv.batch([{ increment: `stock:${i}`, by: -1 }, { increment: `sold:${i}` }])
    await delay(100)
  }
}

const clients = Promise.all(Array.from({ length: CLIENTS }, (_, client) => runClient(client)))
await using browser = await launchChromium()
const page = await browser.newPage({
  viewport: { width: 1400, height: 900 },
  deviceScaleFactor: 1.5,
  reducedMotion: 'reduce'
})
await page.goto(`${url}/ui/`)
await delay(BEFORE_KILL_MS)
others[2]?.kill('SIGKILL')
await delay(AFTER_KILL_MS)
await page.getByText('All data is available, but').waitFor()
await page.screenshot({ path: FILE })
isRunning = false
await clients
console.log(`wrote ${FILE}`)
