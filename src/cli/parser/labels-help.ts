/** `skein help labels` */
import { FLOATING_LABEL } from '../../store/specs/floating-label.ts'
import {
  LINK_LABEL,
  MANAGER_LABEL,
  SITE_LABEL,
  CHECK_ADDRESSES_LABEL,
} from '../../store/specs/node-labels.ts'
import { RELABEL_LABEL } from '../../store/specs/relabel-options.ts'
import { SERVICE_LABELS } from '../../store/specs/service-labels.ts'
import { indentedText } from './help.ts'

const NODE_LABELS = {
  [`${FLOATING_LABEL}=ADDRESS/PREFIX`]: 'Shares an address with other nodes of the site.',
  [`${LINK_LABEL}=metered`]: "Minimises the node's idle traffic. Failures take longer to detect.",
  [`${MANAGER_LABEL}=candidate`]: 'Lets the swarm promote the node to replace a manager.',
  [`${SITE_LABEL}=NAME`]: 'Groups the nodes that share an uplink.',
  [`${CHECK_ADDRESSES_LABEL}=IP,IP`]:
    'Names hosts whose answers show a standby that its own link works.',
}

const OTHER_LABELS = {
  [RELABEL_LABEL]: "On a service's containers, lists the mounts with the SELinux option z or Z.",
  'skein.rotate=true': 'With "secret create" or "config create", rotates an existing object.',
}

export function labelsHelp(): string {
  const services = [...SERVICE_LABELS]
    .toSorted(([a], [b]) => (a < b ? -1 : 1))
    .map(([label, { effect, expected }]) => labelText(label, effect, `Value: ${expected}`))
  return [
    "Labels configure Skein's extensions to Docker's API, so they also work in stack\n" +
      'files and with the docker CLI.\n',
    `Service labels (--label, --label-add, or deploy.labels in a stack file):\n${services.join('')}`,
    `Node labels (skein node update --label-add):\n${labelList(NODE_LABELS)}`,
    `Other labels:\n${labelList(OTHER_LABELS)}`,
  ].join('\n')
}

function labelList(labels: Readonly<Record<string, string>>): string {
  return Object.entries(labels)
    .map(([label, effect]) => labelText(label, effect))
    .join('')
}

function labelText(label: string, ...paragraphs: readonly string[]): string {
  return `  ${label}\n${paragraphs.map((text) => indentedText(text, 6)).join('')}`
}
