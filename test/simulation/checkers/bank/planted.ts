import type {
  Bank,
  BankFaultKind,
  BankRead,
  Transfer
} from '../../../support/checkers/bank/bank.ts'

/** A handwritten history with its expected faults. */
export interface PlantedBank {
  readonly name: string
  readonly history: string
  /** The kinds of fault, each once, sorted. */
  readonly faults: readonly BankFaultKind[]
}

// The text format of a history; `guarded` is optional:
//
//   open A=5 B=5 guarded     before the first transfer
//   a 0-1 A>B 3              moves 3 from A to B
//   a 0-  A>B 3 ?            the outcome is unknown
//   a 0-1 A>B 3 !            failed without effect
//   b 2-3 A=2 B=8            reads all accounts
//   close A=2 B=8            after everything has ended

const ENDS = /^(open|close)((?: \w+=-?\d+)*)( guarded)?$/
const TRANSFER = /^(\w+) (\d+)-(\d*) +(\w+)>(\w+) (\d+)( [?!])?$/
const READ = /^(\w+) (\d+)-(\d+)((?: +\w+=-?\d+)*)$/

export function parseBank(text: string): {
  readonly bank: Bank
  readonly history: (Transfer | BankRead)[]
} {
  let bank: Bank = { opening: new Map(), closing: new Map(), isGuarded: false }
  const history: (Transfer | BankRead)[] = []
  for (const line of text.split('\n').map((one) => one.trim())) {
    const [ends, transfer, read] = [ENDS.exec(line), TRANSFER.exec(line), READ.exec(line)]
    if (ends !== null) {
      const [, end, list = '', guarded] = ends
      bank =
        end === 'close'
          ? { ...bank, closing: balances(list) }
          : { ...bank, opening: balances(list), isGuarded: guarded !== undefined }
    } else if (transfer !== null) history.push(parseTransfer(transfer))
    else if (read !== null) {
      const [, client = '', called, returned, list = ''] = read
      const times = { called: Number(called), returned: Number(returned) }
      history.push({ type: 'read', client, ...times, outcome: 'ok', balances: balances(list) })
    } else if (line !== '') throw new Error(`invalid line in a bank history: ${line}`)
  }
  return { bank, history }
}

function parseTransfer(parts: readonly (string | undefined)[]): Transfer {
  const [, client = '', called, returned, from = '', to = '', amount, suffix] = parts
  return {
    type: 'transfer',
    client,
    called: Number(called),
    returned: returned === '' ? undefined : Number(returned),
    outcome: suffix === undefined ? 'ok' : suffix === ' ?' ? 'unknown' : 'failed',
    from,
    to,
    amount: Number(amount)
  }
}

function balances(list: string): Map<string, number> {
  const words = list.split(' ').filter((word) => word !== '')
  return new Map(
    words.map((word) => {
      const [account = '', balance] = word.split('=')
      return [account, Number(balance)]
    })
  )
}

const plant =
  (...faults: readonly BankFaultKind[]) =>
  (name: string, history: string): PlantedBank => ({ name, history, faults })

const ACCOUNTS = plant('accounts')
const TOTAL = plant('total')
const OVERDRAWN = plant('overdrawn')
const IMPOSSIBLE = plant('impossible')
const CLOSING = plant('closing')

export const BAD_BANKS: readonly PlantedBank[] = [
  ACCOUNTS('a read lacks an account', 'open A=5 B=0\n a 0-1 A=5\n close A=5 B=0'),
  ACCOUNTS('a read has an extra account', 'open A=5\n a 0-1 A=5 B=0\n close A=5'),
  ACCOUNTS('a closing balance is missing', 'open A=5 B=5\n close A=10'),
  TOTAL('half of a transfer is seen', 'open A=5 B=5\n a 0-9 A>B 3\n b 1-2 A=2 B=5\n close A=2 B=8'),
  TOTAL(
    'the other half of a transfer is seen',
    'open A=5 B=5\n a 0-9 A>B 3\n b 1-2 A=5 B=8\n close A=2 B=8'
  ),
  TOTAL('half of a transfer is applied', 'open A=5 B=5\n a 0-1 A>B 3\n close A=2 B=5'),
  TOTAL('half of an unknown transfer is applied', 'open A=5 B=5\n a 0- A>B 3 ?\n close A=2 B=5'),
  TOTAL('a lost update', 'open A=5 B=5 C=5\n a 0-9 A>B 1\n b 0-9 C>B 2\n close A=4 B=7 C=3'),
  OVERDRAWN(
    'two transfers spend the same money',
    'open A=5 B=0 guarded\n a 0-9 A>B 5\n b 0-9 A>B 5\n close A=-5 B=10'
  ),
  OVERDRAWN(
    'a balance is temporarily negative',
    'open A=5 B=9 guarded\n a 0-9 A>B 8\n b 1-2 A=-3 B=17\n c 0-9 B>A 8\n close A=5 B=9'
  ),
  OVERDRAWN(
    'an unknown transfer overdraws',
    'open A=5 B=0 guarded\n a 0- A>B 8 ?\n close A=-3 B=8'
  ),
  IMPOSSIBLE(
    'an acknowledged transfer is missing from a read',
    'open A=5 B=5\n a 0-1 A>B 3\n b 2-3 A=5 B=5\n close A=2 B=8'
  ),
  IMPOSSIBLE(
    'a transfer is seen before its call',
    'open A=5 B=5\n b 0-1 A=2 B=8\n a 2-3 A>B 3\n close A=2 B=8'
  ),
  IMPOSSIBLE(
    'a failed transfer is seen',
    'open A=5 B=5\n a 0-1 A>B 3 !\n b 2-3 A=2 B=8\n close A=5 B=5'
  ),
  IMPOSSIBLE(
    'an unknown transfer is seen twice',
    'open A=9 B=0\n a 0- A>B 3 ?\n b 2-3 A=3 B=6\n close A=6 B=3'
  ),
  IMPOSSIBLE(
    'one balance is above its upper bound',
    'open A=5 B=5 C=5\n a 0- B>C 3 ?\n b 1-2 A=8 B=2 C=5\n close A=5 B=5 C=5'
  ),
  IMPOSSIBLE(
    'one balance is below its lower bound',
    'open A=5 B=5 C=5\n a 0- B>C 3 ?\n b 1-2 A=2 B=5 C=8\n close A=5 B=5 C=5'
  ),
  CLOSING('an acknowledged transfer is lost', 'open A=5 B=5\n a 0-1 A>B 3\n close A=5 B=5'),
  CLOSING('a failed transfer is applied', 'open A=5 B=5\n a 0-1 A>B 3 !\n close A=2 B=8'),
  CLOSING('a transfer is applied twice', 'open A=9 B=0\n a 0-1 A>B 3\n close A=3 B=6'),
  CLOSING('an unknown transfer is applied twice', 'open A=9 B=0\n a 0- A>B 3 ?\n close A=3 B=6'),
  CLOSING(
    'no subset of the unknown transfers fits',
    'open A=9 B=0\n a 0- A>B 3 ?\n b 0- A>B 4 ?\n close A=4 B=5'
  ),
  CLOSING(
    'a subset fits each account, but none fits all accounts',
    'open A=9 B=9 C=9 D=9\n a 0- A>B 1 ?\n b 0- C>D 1 ?\n close A=8 B=9 C=9 D=10'
  ),
  CLOSING('money moves without a transfer', 'open A=5 B=5\n close A=4 B=6')
]

/** Valid histories that resemble the invalid ones. */
export const GOOD_BANKS: readonly PlantedBank[] = [
  plant()('an empty history', ''),
  plant()('a transfer is made', 'open A=5 B=5\n a 0-1 A>B 3\n b 2-3 A=2 B=8\n close A=2 B=8'),
  plant()(
    'a concurrent transfer is seen',
    'open A=5 B=5\n a 0-9 A>B 3\n b 1-2 A=2 B=8\n close A=2 B=8'
  ),
  plant()(
    'a concurrent transfer is missed',
    'open A=5 B=5\n a 0-9 A>B 3\n b 1-2 A=5 B=5\n close A=2 B=8'
  ),
  plant()(
    'a read starts as a transfer returns',
    'open A=5 B=5\n a 0-1 A>B 3\n b 1-2 A=5 B=5\n close A=2 B=8'
  ),
  plant()('an unknown transfer is applied', 'open A=5 B=5\n a 0- A>B 3 ?\n close A=2 B=8'),
  plant()(
    'an unknown transfer is applied late',
    'open A=5 B=5\n a 0-1 A>B 3 ?\n b 2-3 A=5 B=5\n close A=2 B=8'
  ),
  plant()('an unknown transfer is not applied', 'open A=5 B=5\n a 0- A>B 3 ?\n close A=5 B=5'),
  plant()(
    'a failed transfer is not applied',
    'open A=5 B=5 guarded\n a 0-1 A>B 9 !\n close A=5 B=5'
  ),
  plant()('an overdraft in an unguarded bank', 'open A=5 B=5\n a 0-1 A>B 9\n close A=-4 B=14'),
  plant()(
    'some of the unknown transfers are applied',
    'open A=9 B=9 C=9\n a 0- A>B 2 ?\n b 0- B>C 3 ?\n c 0- A>C 4 ?\n close A=5 B=6 C=16'
  )
]
