import { readFileSync, writeFileSync } from 'node:fs'
import { Session } from 'node:inspector/promises'
import { basename } from 'node:path'
import process from 'node:process'
import { isMainThread } from 'node:worker_threads'

// The node's side of `Profiler`: one SIGUSR2 starts a profile, and the next one writes it.

const prefixFile = new URL(import.meta.url).searchParams.get('prefixFile') ?? ''
const session = new Session()
let file: string | undefined

async function toggle(): Promise<void> {
  if (file === undefined) {
    const node = basename(process.argv[process.argv.indexOf('--data') + 1] ?? '')
    file = `${readFileSync(prefixFile, 'utf8')}-${node}.cpuprofile`
    await session.post('Profiler.enable')
    await session.post('Profiler.start')
    // The empty file tells the benchmark that the profile has begun.
    writeFileSync(file, '')
  } else {
    const { profile } = await session.post('Profiler.stop')
    writeFileSync(file, JSON.stringify(profile))
    file = undefined
  }
}

if (isMainThread) {
  session.connect()
  process.on('SIGUSR2', () => void toggle())
}
