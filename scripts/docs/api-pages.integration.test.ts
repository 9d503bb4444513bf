import { readFileSync } from 'node:fs'
import { join } from 'node:path'
import test from 'ava'
import { buildApiPages } from './api-pages.ts'
import { ROOT } from './reference-pages.ts'

test('the OpenAPI document and the API reference are up to date', (t) => {
  for (const [path, text] of buildApiPages(ROOT)) {
    t.is(readFileSync(join(ROOT, path), 'utf8'), text, `${path} is out of date; run "npm run docs"`)
  }
})
