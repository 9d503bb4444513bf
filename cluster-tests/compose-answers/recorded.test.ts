/** Replays the answers that `run.ts --record` has saved, so it does not need Compose. */
import { readFileSync } from 'node:fs'
import { gunzipSync } from 'node:zlib'
import test from 'ava'
import { compare } from './meaning.ts'

test('generated projects mean what Docker Compose said that they mean', (t) => {
  const lines = gunzipSync(readFileSync(new URL('recorded.jsonl.gz', import.meta.url)))
  for (const line of lines.toString().split('\n')) {
    const { project, answer, outcome } = JSON.parse(line)
    const verdict = compare(project, answer)
    t.true([outcome, 'same'].includes(verdict.outcome), `seed ${project.seed}: ${verdict.detail}`)
  }
})
