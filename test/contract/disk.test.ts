import fs from 'node:fs'
import os from 'node:os'
import path from 'node:path'
import { afterAll, describe } from 'vitest'
import { openFiles } from '../../src/core/storage/disk/files.ts'
import { SimulatedDisk } from '../../src/testing/simulation/disk.ts'
import { Simulator } from '../../src/testing/simulation/simulator.ts'
import { type DiskHarness, diskContract } from './disk.contract.ts'

const root = fs.mkdtempSync(path.join(os.tmpdir(), 'keymesh-disk-'))
afterAll(() => fs.rmSync(root, { recursive: true }))
let directories = 0

describe('real files', () => {
  diskContract((): DiskHarness => {
    const directory = path.join(root, String(directories++))
    return {
      disk: openFiles(directory),
      wait: (start) => new Promise(start),
      reopen: () => openFiles(directory)
    }
  })
})

describe('simulated disk', () => {
  diskContract((): DiskHarness => {
    const sim = new Simulator('disk contract')
    const disk = new SimulatedDisk(sim, 'a')
    disk.attach(sim.spawn('first'))
    return {
      disk,
      wait: (start) =>
        new Promise((resolve) => {
          start(resolve)
          sim.runUntil(sim.now + 1000)
        }),
      reopen: () => {
        disk.attach(sim.spawn('second'))
        return disk
      }
    }
  })
})
