import fs from 'node:fs'
import path from 'node:path'
import process from 'node:process'
import type { Disk } from '../../base/platform/disk.ts'
import { isError } from '../../base/platform/errors.ts'
import type { StateStore } from '../../base/platform/state-store.ts'
import { systemRandom } from '../../base/platform/system.ts'
import { removeTemporary } from '../../base/platform/temporary-files.ts'
import { loadHash } from '../../base/protocol/keys/partitioning.ts'
import { isKeyPair, peerIdOf } from '../../base/transport/mesh/libp2p-host.ts'
import { type Identity, readIdentity } from '../../core/mesh/identity/identity.ts'
import { OLD_STORES } from '../../core/migration/stores/old-stores.ts'
import { type Recovery, recoverCluster } from '../../core/recovery/recovery.ts'
import type { SurvivingNode } from '../../core/recovery/recovery-source.ts'
import { syncDirectoryNow } from '../../core/storage/disk/directory-sync.ts'
import { openFiles, syncFile } from '../../core/storage/disk/files.ts'
import { PRIVATE_DIRECTORY } from '../../core/storage/disk/permissions.ts'
import { StoreLocked } from '../../core/storage/errors.ts'
import { openLevel } from '../../core/storage/leveldb/database/open-level.ts'
import { openWithNewManifestIfNeeded } from '../../core/storage/leveldb/repair/manifest-repair.ts'
import { linkLockFile } from '../../core/storage/leveldb/repair/store-lock.ts'
import { correctLogFiles, repairTables } from '../../core/storage/leveldb/repair/table-repair.ts'
import { copyStore } from '../../core/storage/store-copy.ts'
import { checkDataDirectory, RECOVERED_DIRECTORY } from '../../node/data-directory.ts'
import { closeStore } from '../../node/lifecycle.ts'
import { KEY_FILE, loadNodeKey } from '../../node/open-storage.ts'
import { InvalidOptions } from '../../node/options.ts'
import { rollBackDamagedBatch } from '../../node/store-rollback.ts'
import { directoryOf, processNumbers } from './processes/layout.ts'

/*
 * A recovery creates these directories next to `log` and `state`:
 *
 *   recovery-XXXXXX     the new cluster under construction; safe to delete after a crash
 *   recovered           the complete new cluster, about to replace `log` and `state`
 *   before-recovery-N   the previous `log`, `state` and `process-N`
 */
const WORK_PREFIX = 'recovery-'
const BACKUP_PREFIX = 'before-recovery-'
const REPORT_FILE = 'report.json'

/** A new cluster that has been built but has not replaced the old data yet. */
interface StagedRecovery {
  readonly recovery: Recovery
  /**
   * Moves the new cluster into place and returns the directory that now holds the old data.
   * `report` is saved first, so that the next run can finish the recovery after a crash.
   */
  commit(report: string): Promise<string>
  discard(): Promise<void>
}

/**
 * Builds the new cluster in `data`, from that directory and `others`, without changing their
 * existing data. Throws InvalidOptions.
 */
export async function stageRecovery(
  data: string,
  others: readonly string[]
): Promise<StagedRecovery> {
  checkData(data, true)
  for (const directory of others) checkData(directory, false)
  const nodes = withoutRepeats([data, ...others].flatMap(nodesIn))
  await loadHash()
  const { work, locks, discard } = await lockNodes(data, nodes)
  try {
    for (const name of fs.readdirSync(data)) {
      const leftover = path.join(data, name)
      if (name.startsWith(WORK_PREFIX) && leftover !== work) removeTemporary(leftover)
    }
    const recovery = await buildCluster(nodes, work)
    return {
      recovery,
      commit: async (report) => {
        fs.writeFileSync(path.join(work, REPORT_FILE), report)
        chownTree(work, fs.statSync(path.join(data, 'log')))
        syncTree(work)
        move(work, path.join(data, RECOVERED_DIRECTORY))
        return await swapDirectories(data, locks)
      },
      discard
    }
  } catch (error) {
    await discard()
    throw error
  }
}

/** `discard` releases the locks, and removes the new directory `work` from `data`. */
async function lockNodes(data: string, nodes: readonly string[]) {
  const work = fs.mkdtempSync(path.join(data, WORK_PREFIX))
  const locks: StateStore[] = []
  const discard = async (): Promise<void> => {
    await Promise.all(locks.map(closeStore))
    removeTemporary(work)
  }
  try {
    for (const [i, node] of nodes.entries())
      locks.push(await lockStateStore(path.join(node, 'state'), directoryOf(work, i + 1), node))
    return { work, locks, discard }
  } catch (error) {
    await discard()
    throw error
  }
}

/** Calls `edit` for the `log` of each member in `all`. Returns those for which it was true. */
export async function editNodes(
  all: readonly string[],
  edit: (disk: Disk, identity: Identity) => boolean
): Promise<readonly string[]> {
  for (const data of all) checkData(data, false)
  const nodes = withoutRepeats(all.flatMap(processesIn))
  const { discard } = await lockNodes(all[0] as string, nodes)
  try {
    return nodes.filter((node) => {
      const [log, identity] = [path.join(node, 'log'), identityOf(node)]
      if (!identity?.clusterId || !edit(openFiles(log), identity)) return false
      syncDirectoryNow(log)
      chownTree(log, fs.statSync(log))
      return true
    })
  } finally {
    await discard()
  }
}

/** Returns the report of a recovery that was interrupted during `commit`, if there is one. */
export function readInterruptedReport(data: string): string | undefined {
  const file = path.join(data, RECOVERED_DIRECTORY, REPORT_FILE)
  return fs.existsSync(file) ? fs.readFileSync(file, 'utf8') : undefined
}

/** Completes an interrupted recovery, and returns the directory that now holds the old data. */
export async function resumeRecovery(data: string): Promise<string> {
  const work = path.join(data, RECOVERED_DIRECTORY)
  return await swapDirectories(data, [
    await lockStateStore(path.join(work, 'old', 'state'), work, data)
  ])
}

/** The subdirectories that `--processes` has created. */
function processNames(data: string): string[] {
  return processNumbers(data, 0).map((number) => directoryOf('', number))
}

const processesIn = (data: string) => [data, ...processNames(data).map((it) => path.join(data, it))]

function identityOf(node: string): Identity | undefined {
  checkDataDirectory(node)
  const log = path.join(node, 'log')
  return fs.existsSync(log) ? readIdentity(openFiles(log)) : undefined
}

/** The directories of process 1, and of the other processes that have joined its cluster. */
const nodesIn = (data: string): string[] =>
  processesIn(data).filter(
    (node) => node === data || identityOf(node)?.clusterId === identityOf(data)?.clusterId
  )

function refuse(reason: string): never {
  throw new InvalidOptions(`data: ${reason}`)
}

/** The parts of a directory that `isReplaced` are renamed, and so must be on one file system. */
function checkData(data: string, isReplaced: boolean): void {
  const directory = fs.statSync(data, { throwIfNoEntry: false })
  if (directory?.isDirectory() !== true) refuse(`there is no directory ${data}`)
  for (const name of ['log', 'state', ...processNames(data)]) {
    const part = path.join(data, name)
    const stats = fs.lstatSync(part, { throwIfNoEntry: false })
    if (stats === undefined)
      refuse(`${data} is not the data directory of a node: it has no ${name}`)
    else if (isReplaced && (!stats.isDirectory() || stats.dev !== directory.dev)) {
      refuse(
        `${part} is a link or a mount point: copy all of ${data} to a single file ` +
          'system, and recover the copy'
      )
    }
  }
  checkDataDirectory(data)
}

function withoutRepeats(directories: readonly string[]): readonly string[] {
  const paths = directories.map((directory) => fs.realpathSync(directory))
  return directories.filter((_, i) => paths.indexOf(paths[i] as string) === i)
}

/**
 * Takes the LevelDB lock of `state` without opening that store, because opening writes to it.
 * Instead, an empty store is opened in `work`, with a link to the same LOCK file.
 */
async function lockStateStore(state: string, work: string, data: string): Promise<StateStore> {
  const lockDirectory = path.join(work, 'lock')
  const file = path.join(lockDirectory, 'LOCK')
  const original = path.join(state, 'LOCK')
  fs.mkdirSync(lockDirectory, { recursive: true })
  // A copied directory may lack the LOCK file.
  if (fs.existsSync(state) && !fs.existsSync(original)) fs.writeFileSync(original, '')
  if (!fs.existsSync(file) && fs.existsSync(original)) linkLockFile(original, file)
  try {
    return await openLevel(lockDirectory)
  } catch (error) {
    if (!(error instanceof StoreLocked)) throw error
    throw new InvalidOptions(`data: ${data} is in use: stop the node first`, { cause: error })
  }
}

/** The new node keeps the key in `data`. If that is lost, it gets a new one in `work`. */
async function keyOf(data: string, work: string): Promise<Uint8Array> {
  const file = path.join(data, KEY_FILE)
  const key = fs.existsSync(file) ? fs.readFileSync(file) : undefined
  return key && isKeyPair(key) ? key : await loadNodeKey(work)
}

/** The copy of the first node's store becomes that of the new cluster. */
async function buildCluster(nodes: readonly string[], work: string): Promise<Recovery> {
  const stores: StateStore[] = []
  const copyOf = (i: number): string => path.join(directoryOf(work, i + 1), 'state')
  const open = async (i: number): Promise<SurvivingNode> => {
    const [name, copy] = [nodes[i] as string, copyOf(i)]
    copyStore(path.join(name, 'state'), copy, i > 0)
    const disk = openFiles(path.join(name, 'log'))
    await correctLogFiles(copy)
    await rollBackDamagedBatch(copy, disk)
    await repairTables(copy, { migration: OLD_STORES })
    const store = await openWithNewManifestIfNeeded(copy, { migration: OLD_STORES })
    stores.push(store)
    return { name, disk, store, valueDisk: openFiles(copy) }
  }
  try {
    const own = await open(0)
    const siblings: SurvivingNode[] = []
    for (let i = 1; i < nodes.length; i++) siblings.push(await open(i))
    const target = openFiles(path.join(work, 'log'))
    const nodeId = peerIdOf(await keyOf(own.name, work))
    const result = await new Promise<Recovery | Error>((resolve) => {
      const deps = { ...own, siblings, target, nodeId, random: systemRandom(), now: Date.now() }
      recoverCluster(deps, resolve)
    })
    if (isError(result)) throw result
    for (let i = 1; i < nodes.length; i++) removeTemporary(copyOf(i))
    return result
  } catch (error) {
    await Promise.all(stores.map(closeStore))
    throw error
  }
}

/**
 * Replaces the old `log` and `state` directories; safe to run again after a crash. `log` is moved
 * out first and moved in last, so no node can start on a mix of old and new data.
 */
async function swapDirectories(data: string, locks: readonly StateStore[]): Promise<string> {
  const from = path.join(data, RECOVERED_DIRECTORY)
  const old = path.join(from, 'old')
  const [log, state] = ['log', 'state'] as const
  if (!fs.existsSync(old)) fs.mkdirSync(old, PRIVATE_DIRECTORY)
  const exists = (...names: readonly string[]): boolean => fs.existsSync(path.join(...names))
  if (exists(from, log)) {
    if (exists(data, log)) move(path.join(data, log), path.join(old, log))
    for (const name of processNames(data)) move(path.join(data, name), path.join(old, name))
    if (exists(from, state)) {
      if (exists(data, state)) move(path.join(data, state), path.join(old, state))
      move(path.join(from, state), path.join(data, state))
    }
    if (exists(from, KEY_FILE)) move(path.join(from, KEY_FILE), path.join(data, KEY_FILE))
    move(path.join(from, log), path.join(data, log))
  }
  let number = 1
  while (exists(data, BACKUP_PREFIX + number)) number++
  const backup = path.join(data, BACKUP_PREFIX + number)
  if (exists(old, log)) move(old, backup)
  await Promise.all(locks.map(closeStore))
  fs.rmSync(from, { recursive: true, force: true })
  return backup
}

function move(from: string, to: string): void {
  fs.renameSync(from, to)
  for (const directory of new Set([path.dirname(from), path.dirname(to)])) {
    syncDirectoryNow(directory)
  }
}

function syncTree(directory: string): void {
  for (const entry of fs.readdirSync(directory, { withFileTypes: true })) {
    const file = path.join(directory, entry.name)
    if (entry.isDirectory()) syncTree(file)
    // Skip the LOCK file: syncing opens and closes a file, and closing it would release the POSIX
    // lock.
    else if (entry.name !== 'LOCK') syncFile(file)
  }
  syncDirectoryNow(directory)
}

/** If running as root, gives the new files to the owner of the old data, who runs the node. */
function chownTree(directory: string, { uid, gid }: fs.Stats): void {
  if (process.getuid?.() !== 0 || uid === 0) return
  fs.chownSync(directory, uid, gid)
  for (const entry of fs.readdirSync(directory, { withFileTypes: true })) {
    const file = path.join(directory, entry.name)
    if (entry.isDirectory()) chownTree(file, { uid, gid } as fs.Stats)
    else fs.lchownSync(file, uid, gid)
  }
}
