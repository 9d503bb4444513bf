/** The log option `tag`, a Go template. Source: Docker docs, "Customize log driver output". */
import { isSwarmError } from '../../base/errors.ts'
import { printableLine } from '../../base/printable.ts'
import { expandGoTemplate } from '../../formats/go-template/template.ts'
import { fromByteString, toByteString } from '../../formats/go-template/value.ts'
import type { Labels } from './spec.ts'

const SHORT_ID_LENGTH = 12

/** The tag is a command-line argument, and is repeated in every entry. */
const TAG_LENGTH_MAX = 1024

/** The container that a tag describes. */
export interface TagValues {
  readonly id: string
  readonly name: string
  readonly imageId: string
  readonly imageName: string
  readonly labels: Labels
  /** The node's host name. */
  readonly hostname: string
}

const SAMPLE: TagValues = {
  id: '0'.repeat(25),
  name: `web.1.${'0'.repeat(25)}`,
  imageId: `sha256:${'0'.repeat(64)}`,
  imageName: 'registry.example/web:1',
  labels: {},
  hostname: 'node',
}

/**
 * Returns a container's tag. An invalid template gives the default, the short ID: earlier releases
 * stored any text, and those services must keep running.
 */
export function logTag(template: string | undefined, values: TagValues): string {
  const { tag = '' } = expand(template ?? '', values)
  return printableLine(tag).slice(0, TAG_LENGTH_MAX) || values.id.slice(0, SHORT_ID_LENGTH)
}

export function logTagWarnings(template = ''): readonly string[] {
  const { tag = '', problem } = expand(template, SAMPLE)
  if (problem !== undefined) return [`log option tag: ${problem}; the container's ID is used`]
  if (tag.length <= TAG_LENGTH_MAX) return []
  return [`log option tag: only the first ${TAG_LENGTH_MAX} characters are used`]
}

function expand(template: string, values: TagValues): { tag?: string; problem?: string } {
  const { id, imageId } = values
  const name = toByteString(values.name)
  const imageName = toByteString(values.imageName)
  const labels = Object.entries(values.labels).map(
    ([key, value]) => [toByteString(key), toByteString(value)] as const,
  )
  const data = {
    ID: id.slice(0, SHORT_ID_LENGTH),
    FullID: id,
    Name: name,
    ImageID: imageId.replace('sha256:', '').slice(0, SHORT_ID_LENGTH),
    ImageFullID: imageId,
    ImageName: imageName,
    DaemonName: 'skein',
    Hostname: toByteString(values.hostname),
    ContainerLabels: new Map(labels),
  }
  try {
    return { tag: fromByteString(expandGoTemplate(toByteString(template), { data })) }
  } catch (error) {
    if (!isSwarmError(error)) throw error
    return { problem: error.message }
  }
}
