/**
 * Finds the keys of a posted stack that refer to files on the client, and explains what to
 * do instead. This exists for the messages: `no-files.ts` is what keeps the files out of reach.
 */
import { isAbsolute } from 'node:path'
import type { Service, StackFile } from '../../compose/schema.ts'
import type { Issue } from '../../compose/stack-source.ts'

function rejection(advice: string): string {
  return `refers to a local file, which is not uploaded with the stack; ${advice}`
}

export function localReferences(content: StackFile): Issue[] {
  const issues: Issue[] = []
  if ((content.include ?? []).length > 0) {
    issues.push([['include'], rejection('merge the files first with skein stack config')])
  }
  for (const [name, service] of Object.entries(content.services ?? {})) {
    for (const [path, message] of serviceReferences(service)) {
      issues.push([['services', name, ...path], message])
    }
  }
  for (const kind of ['secrets', 'configs'] as const) {
    const command = `skein ${kind.slice(0, -1)} create`
    const advice = `use "content:" or "environment:", or run ${command} and use "external: true"`
    for (const [name, { file, external }] of Object.entries(content[kind] ?? {})) {
      if (file !== undefined && external !== true)
        issues.push([[kind, name, 'file'], rejection(advice)])
    }
  }
  return issues
}

function* serviceReferences(service: Service): Generator<Issue> {
  if (service.build !== undefined) {
    yield [['build'], rejection('run skein build first, and replace "build:" with "image:"')]
  }
  if ((service.env_file ?? []).length > 0) {
    yield [['env_file'], rejection('list the variables under "environment:"')]
  }
  if (service.label_file !== undefined) {
    yield [['label_file'], rejection('list the labels under "labels:"')]
  }
  if ((service.extends?.file ?? '') !== '') {
    yield [['extends', 'file'], rejection('copy the other service into this file')]
  }
  for (const [index, { type, source = '' }] of (service.volumes ?? []).entries()) {
    if (type !== 'bind' || source === '' || isAbsolute(source)) continue
    yield [['volumes', index], rejection('use an absolute path on the node, a volume or a config')]
  }
}
