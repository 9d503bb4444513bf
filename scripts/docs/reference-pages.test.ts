import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { ROOT, buildReferencePages } from './reference-pages.ts'

test('the generated reference pages are up to date', async (t) => {
  for (const [path, text] of await buildReferencePages()) {
    t.is(readFileSync(join(ROOT, path), 'utf8'), text, `${path} is out of date; run "npm run docs"`)
  }
})
