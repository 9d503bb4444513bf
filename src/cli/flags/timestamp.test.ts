import test from 'ava'
import { toUnixSeconds } from './timestamp.ts'

const NOW_MS = 1_000_000_000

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
