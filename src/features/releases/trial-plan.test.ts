import test from 'ava'
import { silentLogger } from '../../base/log.ts'
import { truncateFiles } from '../../base/testing/truncate-files.ts'
import { temporaryDirectory } from '../../image/testing/image-fixtures.ts'
import { readTrialPlan, writeTrialPlan } from './trial-plan.ts'

test('a truncated plan fails its own trial, but not the next one', async (t) => {
  await using directory = await temporaryDirectory()
  await writeTrialPlan(directory.path, { attemptId: 'a', staged: 'new', format: 3, excused: [] })
  truncateFiles(`${directory.path}/*`)
  await t.throwsAsync(readTrialPlan(silentLogger, directory.path, 'a'), {
    message: /trial-plan\.json is damaged; start the upgrade again/,
  })
  t.is(await readTrialPlan(silentLogger, directory.path, 'b'), undefined)
})
