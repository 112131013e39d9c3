import process from 'node:process'
import { connect } from '../../../src/client/connect.ts'
import { changeIndex, openBank, range, runStep } from '../../support/tables/bank.ts'

// Writes rows and changes indexes until it is killed, and prints a line for each success.

process.stdin.resume().on('end', () => process.exit())
const kv = await connect({ seeds: process.argv.slice(2), timeout: 30_000 })
const db = await openBank(kv)

async function write(): Promise<never> {
  for (;;) {
    const id = await runStep(kv, db)
    if (id !== undefined) console.log(id)
  }
}

async function build(): Promise<never> {
  const own = await openBank(kv)
  for (;;) {
    await changeIndex(kv, own)
    console.log('index')
  }
}

await Promise.all([build(), ...range(4).map(write)])
