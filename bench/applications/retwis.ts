import type { Random } from '../../src/base/platform/random.ts'
import { zipfian } from '../ycsb/keys.ts'
import {
  type Application,
  type Audit,
  drawPair,
  filler,
  idsBelow,
  type Layout,
  Rollback,
  type Workload
} from './application.ts'
import { type Database, getExisting, type Row } from './database.ts'
import { Sums } from './sums.ts'

// Retwis, a clone of Twitter. The mix, and the number of reads and writes of each transaction, are
// those of TAPIR's benchmark. That one uses arbitrary keys; these have a meaning, so that the books
// can be checked.

const MIX = { 'add-user': 5, follow: 15, post: 30, timeline: 50 }
const ZIPFIAN_CONSTANT = 0.75
/** With the timeline itself, a reader gets up to ten keys. */
const TIMELINE_TWEETS = 9
const TEXT = filler(140)
const USERS = 'user/'
const NAMES = 'name/'

type Sizes = Readonly<Record<'users', number>>
type Kind = keyof typeof MIX

interface Profile {
  readonly name: string
  readonly tweets: number
}

/** A user's own tweets, and those that mention the user. */
interface Timeline {
  /** How many tweets it has ever received. */
  readonly length: number
  /** The keys of the last ones, newest first. */
  readonly latest: readonly string[]
}

interface Tweet {
  readonly text: string
  readonly mentions: number | null
}

export const RETWIS: Application<keyof Sizes, Kind> = {
  sizes: { users: { default: 10_000, about: 'initial users', min: 3 } },
  mix: MIX,
  workload: (sizes, layout, random) => ({
    initialRows: () => initialRows(sizes, layout),
    draw: transactions(sizes, layout, random),
    audit: (database) => audit(database, sizes, layout)
  })
}

const nameOf = (user: number): string => `user-${user}`

function keysOf(layout: Layout, user: number) {
  const prefix = `${USERS}${layout(user)}/`
  return {
    name: NAMES + nameOf(user),
    profile: `${prefix}profile`,
    timeline: `${prefix}timeline`,
    /** Their number. The key is missing until the first one follows. */
    followers: `${prefix}followers`,
    /** The value is `other`. */
    follows: (other: number) => `${prefix}follows/${other}`,
    tweet: (number: number) => `${prefix}tweet/${number}`,
    /** The value is the key of the tweet. */
    mention: (author: number, number: number) => `${prefix}mention/${author}-${number}`
  }
}

/** The rows of a user whose timeline has `tweets` of their own. */
function userRows(layout: Layout, user: number, tweets: number): Row[] {
  const keys = keysOf(layout, user)
  const latest = idsBelow(tweets).map(keys.tweet).reverse()
  return [
    { key: keys.name, value: user },
    { key: keys.profile, value: { name: nameOf(user), tweets } satisfies Profile },
    { key: keys.timeline, value: { length: tweets, latest } satisfies Timeline },
    ...latest.map((key) => ({ key, value: { text: TEXT, mentions: null } satisfies Tweet }))
  ]
}

function* initialRows({ users }: Sizes, layout: Layout): Generator<Row> {
  for (const user of idsBelow(users)) yield* userRows(layout, user, TIMELINE_TWEETS)
}

function transactions({ users }: Sizes, layout: Layout, random: Random): Workload<Kind>['draw'] {
  const rankOf = zipfian(users, ZIPFIAN_CONSTANT)
  const drawUser = (): number => rankOf(random.below(2 ** 32) / 2 ** 32)
  let nextUser = users
  return {
    'add-user'() {
      const user = nextUser++
      return async (tx) => {
        const [owner] = await tx.getMany([keysOf(layout, user).name])
        if (owner !== undefined) throw new Rollback('the name is taken')
        for (const { key, value } of userRows(layout, user, 0)) tx.put(key, value)
        return { users: 1 }
      }
    },
    /** A user who already follows the other one unfollows. */
    follow() {
      const [user, other] = drawPair(drawUser)
      const [follows, followers] = [
        keysOf(layout, user).follows(other),
        keysOf(layout, other).followers
      ]
      return async (tx) => {
        const [followed, count = 0] = await tx.getMany<[number, number]>([follows, followers])
        const change = followed === undefined ? 1 : -1
        if (followed === undefined) tx.put(follows, other)
        else tx.delete(follows)
        tx.put(followers, count + change)
        return { follows: change }
      }
    },
    post() {
      const [user, other] = drawPair(drawUser)
      const [author, mentioned] = [keysOf(layout, user), keysOf(layout, other)]
      return async (tx) => {
        const keys = [author.profile, author.timeline, mentioned.timeline]
        const [profile, own, theirs] = await getExisting<[Profile, Timeline, Timeline]>(tx, keys)
        const tweet = author.tweet(profile.tweets)
        tx.put(tweet, { text: TEXT, mentions: other } satisfies Tweet)
        tx.put(author.profile, { ...profile, tweets: profile.tweets + 1 })
        tx.put(author.timeline, withTweet(own, tweet))
        tx.put(mentioned.timeline, withTweet(theirs, tweet))
        tx.put(mentioned.mention(user, profile.tweets), tweet)
        return { tweets: 1 }
      }
    },
    timeline() {
      const [reader, count] = [keysOf(layout, drawUser()), random.below(TIMELINE_TWEETS + 1)]
      return async (tx) => {
        const [{ latest }] = await getExisting<[Timeline]>(tx, [reader.timeline])
        if (count > 0) await getExisting(tx, latest.slice(0, count))
        return {}
      }
    }
  }
}

function withTweet({ length, latest }: Timeline, tweet: string): Timeline {
  return { length: length + 1, latest: [tweet, ...latest].slice(0, TIMELINE_TWEETS) }
}

async function audit(database: Database, { users }: Sizes, layout: Layout): Promise<Audit> {
  const names = await database.readAll<number>(NAMES)
  const rows = await database.readAll(USERS)
  const values = new Map(rows.map(({ key, value }) => [key, value]))
  const tables = Map.groupBy(rows, ({ key }) => key.split('/')[2])
  const table = <Value>(name: string) => (tables.get(name) ?? []) as Row<Value>[]
  const [tweets, follows] = [table<Tweet>('tweet'), table<number>('follows')]

  // What the counts in each profile, timeline and number of followers must be, by their keys.
  const counts = new Sums()
  const faults: string[] = []
  const indexed = new Set(table<string>('mention').map(({ value }) => value))
  for (const { value } of follows) counts.add(keysOf(layout, value).followers, 1)
  for (const { key, value } of tweets) {
    const author = keysOf(layout, Number(/\d+/.exec(key)?.[0]))
    counts.add(author.profile, 1)
    counts.add(author.timeline, 1)
    if (value.mentions === null) continue
    counts.add(keysOf(layout, value.mentions).timeline, 1)
    if (!indexed.delete(key)) faults.push(`the mention of ${key} is missing`)
  }
  for (const key of indexed) faults.push(`${key} is missing, but its mention is not`)

  for (const { value: user } of names) {
    const keys = keysOf(layout, user)
    const stored = [
      [keys.profile, (values.get(keys.profile) as Profile | undefined)?.tweets],
      [keys.timeline, (values.get(keys.timeline) as Timeline | undefined)?.length],
      [keys.followers, values.get(keys.followers) ?? 0]
    ] as const
    for (const [key, count] of stored)
      if (count !== counts.of(key)) faults.push(`${key} counts ${count}, not ${counts.of(key)}`)
  }
  const totals = {
    users: names.length - users,
    tweets: tweets.length - users * TIMELINE_TWEETS,
    follows: follows.length
  }
  return { faults, totals }
}
