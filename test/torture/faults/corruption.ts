import { readdirSync, readFileSync, rmSync, writeFileSync } from 'node:fs'
import { join, relative } from 'node:path'
import type { NodeProcess } from '../../../cluster/nodes.ts'
import { PADDING_BYTE } from '../../../src/base/platform/disk.ts'
import type { Random } from '../../../src/base/platform/random.ts'
import { pick } from '../../../src/testing/simulation/draws.ts'
import { ALWAYS_SUPPORTED, type Fault } from './fault.ts'

const DECIDED_MS_MAX = 120_000
const CALLS = 50
const CALLS_MS_MAX = 60_000
/** Spares the end of the newest segment, where recovery treats damage as a torn write. */
const NEWEST_SHARE = 0.7
const NEWEST_BYTES_MIN = 64 * 1024

/**
 * Corrupts a file of a stopped node. The node must tolerate or repair the damage, or exit with an
 * explanation, while the others keep serving. After the file is restored, the node must rejoin.
 */
export const corruptFile: Fault = {
  name: 'rot',
  skipReason: ALWAYS_SUPPORTED,
  inject: async (context) => {
    const { cluster, random, workload, log } = context
    const victim = pick(random, cluster.all)
    await cluster.kill(victim)
    const damage = drawDamage(random, cluster.data(victim))
    log(`node ${victim}: ${damage.message}`)
    damage.apply()
    const process = cluster.start(victim)
    if (damage.isInState) cluster.allowDamage(process)
    const problems = await checkStartup(process, damage)
    // A node that has continued its log would lose the new records with the undo.
    const isRepaired = damage.isInLog && process.exitStatus === undefined
    if (process.exitStatus === undefined) {
      // The node tolerated the damage. The checkers verify any responses it sent.
      await cluster.kill(victim)
    } else cluster.allowExit(process, process.exitStatus)
    if (!(await workload.waitForCalls(CALLS, CALLS_MS_MAX)))
      problems.push('the other nodes stopped serving')
    if (!isRepaired) damage.undo()
    return problems
  }
}

interface Damage {
  readonly message: string
  /** The node must report damage of its log, if it starts. */
  readonly isInLog: boolean
  readonly isInState: boolean
  readonly apply: () => void
  readonly undo: () => void
}

/** The node must become ready, or exit with code 2 and a one-line message. */
async function checkStartup(process: NodeProcess, { message, isInLog }: Damage): Promise<string[]> {
  const ready = await process.ready(DECIDED_MS_MAX).then(
    () => true,
    () => false
  )
  const isUnnoticed = isInLog && !process.log.includes('log segment damaged')
  if (ready) return isUnnoticed ? [`the node has not noticed the damage: ${message}`] : []
  const { exitStatus } = process
  if (exitStatus === undefined)
    return [`the node is still starting after ${DECIDED_MS_MAX} ms: ${message}`]
  const messages = process.log.split('\n').filter((line) => line !== '' && !line.startsWith('{'))
  if (exitStatus === 2 && messages.length === 1) return []
  return [
    `the node exited with ${exitStatus} and ${messages.length} message lines: ` +
      `${message}\n${process.log.slice(-1_500)}`
  ]
}

function drawDamage(random: Random, data: string): Damage {
  const files = readdirSync(data, { recursive: true, encoding: 'utf8' })
    .filter((name) => isDataFile(name))
    .map((name) => join(data, name))
    .filter((file) => readFileSync(file).length > 0)
  const segments = files.filter((file) => file.endsWith('.segment')).sort()
  const newest = segments.at(-1)
  const candidates = files.filter(
    (file) => file !== newest || unpaddedBytes(file) >= NEWEST_BYTES_MIN
  )
  const file = pick(random, candidates)
  const name = relative(data, file)
  const bytes = readFileSync(file)
  const length = file === newest ? Math.floor(unpaddedBytes(file) * NEWEST_SHARE) : bytes.length
  const undo = (): void => writeFileSync(file, bytes)
  const common = { isInLog: name.endsWith('.segment'), isInState: name.startsWith('state/'), undo }
  const at = random.below(length)
  const choice = random.below(6)
  if (choice === 0) {
    const apply = (): void => rmSync(file)
    return { message: `${name} deleted`, apply, ...common }
  }
  if (choice === 1 && file !== newest) {
    const apply = (): void => writeFileSync(file, bytes.subarray(0, at))
    return { message: `${name} truncated to ${at} of ${length} bytes`, apply, ...common }
  }
  const bit = random.below(8)
  const apply = (): void => {
    const flipped = Buffer.from(bytes)
    flipped[at] = (flipped[at] ?? 0) ^ (1 << bit)
    writeFileSync(file, flipped)
  }
  return {
    message: `bit ${bit} of byte ${at} of ${length} of ${name} flipped`,
    apply,
    ...common
  }
}

const unpaddedBytes = (file: string): number =>
  readFileSync(file).findLastIndex((byte) => byte !== PADDING_BYTE) + 1

/** Excludes directories and LevelDB's LOG and LOCK files. */
function isDataFile(name: string): boolean {
  if (/^(node\.key|format)$/.test(name)) return true
  return /^log\/.|^state\/(.*\.(ldb|log|data)|CURRENT|MANIFEST-.*)$/.test(name)
}
