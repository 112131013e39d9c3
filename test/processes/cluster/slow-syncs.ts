import fs from 'node:fs'
import { syncBuiltinESMExports } from 'node:module'
import process from 'node:process'

// Runs a node whose log syncs take longer while the file SLOW_DISK_FILE exists.

const DELAY_MS = 400
const { fdatasync } = fs

Object.assign(fs, {
  fdatasync: (fd: number, done: fs.NoParamCallback) =>
    fdatasync(fd, (error) => {
      if (fs.existsSync(process.env.SLOW_DISK_FILE ?? '')) setTimeout(done, DELAY_MS, error)
      else done(error)
    })
})
syncBuiltinESMExports()
await import(new URL('../../../bin/keymesh.js', import.meta.url).href)
