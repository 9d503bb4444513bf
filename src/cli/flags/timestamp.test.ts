import test from 'ava'
import { Filters } from '../../http/filters.ts'
import { prunePredicate } from '../../http/prune-filters.ts'
import { timeParameter, type ApiRequest } from '../../http/request.ts'
import { toUnixSeconds } from './timestamp.ts'

const NOW_MS = 1_000_000_000

/** Read a time as a flag, a query parameter and a prune filter do. */
const READERS = [
  (text: string) => toUnixSeconds('since', text, NOW_MS),
  (since: string) =>
    timeParameter({ query: new URLSearchParams({ since }) } as ApiRequest, 'since'),
  (text: string) => prunePredicate(new Filters(new Map([['until', [text]]])), NOW_MS),
]

test("Docker's forms of a time are accepted, as are other forms with only one meaning", (t) => {
  const utc = Date.UTC(2013, 0, 2, 13, 23, 37)
  const timesMs = {
    '0': 0,
    '60.5': 60_500,
    '1h30m': NOW_MS - 5_400_000,
    '2013-01-02': new Date(2013, 0, 2).getTime(),
    '2013-01-02T13': new Date(2013, 0, 2, 13).getTime(),
    '2013/1/2 9:23': new Date(2013, 0, 2, 9, 23).getTime(),
    '2013-01-02Z': Date.UTC(2013, 0, 2),
    '2013-01-02-05:00': Date.UTC(2013, 0, 2, 5),
    '2013-01-02T13+01:00': Date.UTC(2013, 0, 2, 12),
    '2013-01-02T13:23:37.250000000Z': utc + 250,
    '2013-01-02 13:23:37 UTC': utc,
    '2013-01-02 14:23:37 +0100 CET': utc,
    '2013-01-02 17:23:37 +0400 +04': utc,
    '2013-01-02 14:23:37 GMT+0100': utc,
    '2013-01-02 8:23:37 EST': utc,
    '2013-01-02 1:23 PM': new Date(2013, 0, 2, 13, 23).getTime(),
    'Wed Jan  2 13:23:37 UTC 2013': utc,
    'Wed, 02 Jan 2013 08:23:37 -0500': utc,
  }
  for (const [text, ms] of Object.entries(timesMs))
    t.is(toUnixSeconds('since', text, NOW_MS), String(ms / 1000), text)
})

test('an ambiguous or impossible date is refused everywhere, with the accepted forms', (t) => {
  const dates = `02.01.2099, 13.01.2099, 02/01/2099, 2-1-2099, 02-01-03, 02.01, 1/2, 20130102, Jan 2,
    Jan 2013, 2 Jan 13, 2013-01, 2013-02-30, 2013-13-01, 31 Feb 2013, 2013-01-02T25:00, node 1, -1,
    Wed Jan 2 13:23:37 CST 2013, 2013-01-02 13:23 CST, 2013-02-30 1:23 PM`
  for (const text of dates.split(/,\s+/))
    for (const read of READERS) t.throws(() => read(text), { message: /year first \(2013-/ }, text)
})

test('a relative time can start with days', (t) => {
  const sameTimes = { '7d': '168h', '1d12h': '36h', '0.5d': '12h', '2d1h30m': '49h30m' }
  for (const [days, hours] of Object.entries(sameTimes)) {
    t.is(toUnixSeconds('since', days, NOW_MS), toUnixSeconds('since', hours, NOW_MS), days)
  }
})

test('an invalid time is refused with the accepted forms', (t) => {
  for (const text of ['soon', 'd', '1d12', '1d1d', '7days']) {
    const message = new RegExp(`^invalid value for "until": failed to parse ${text}; use .*7d`)
    t.throws(() => toUnixSeconds('until', text, NOW_MS), { message })
  }
})
