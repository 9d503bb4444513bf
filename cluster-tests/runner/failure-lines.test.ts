import test from 'ava'
import { summariseSkips } from './failure-lines.ts'

test('skipped tests are added up across the files of a suite', (t) => {
  const lines = [
    '  - [skip] a restore brings back the note (needs bun: spawnSync bun ENOENT)',
    '  12 skipped, because prerequisites are missing:',
    '    11 need bun: spawnSync bun ENOENT',
    '     1 need Compose 2: it is not installed',
    '     2 need bun: spawnSync bun ENOENT',
  ]
  t.deepEqual(summariseSkips(lines), [
    'skipped: 13 for lack of bun',
    'skipped: 1 for lack of Compose 2',
  ])
})
