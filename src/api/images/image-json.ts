/** Images as Docker's API shows them. Source: `npm run compare`, 010. */
import type { ImageDetails, ImageSummary } from '../../image/ports.ts'
import { copiesUp } from './image-locations.ts'
import type { ImagePlace } from './image-locations.ts'
import { membersUntil } from '../http/version.ts'
import { goArchitecture } from '../system/version-json.ts'

/** `docker.io/library/web:1`, or without the host, as people write it: `web:1`. */
export function shortName(name: string): string {
  return name.replace(/^(?:docker\.io\/)?(?:library\/)?/, '')
}

/** One element of `GET /images/json`. Docker has no `Copies`: nodes that are up and have it. */
export function imageJson(
  image: ImageSummary,
  apiVersion: string,
  places?: readonly ImagePlace[],
): object {
  return {
    Containers: -1,
    Copies: places === undefined ? 1 : copiesUp(places),
    Created: Math.floor(Date.parse(image.createdAt) / 1000) || 0,
    Id: image.id,
    Labels: Object.keys(image.labels).length === 0 ? null : image.labels,
    ParentId: '',
    RepoDigests: repositoryDigests(image),
    RepoTags: image.tags,
    SharedSize: -1,
    Size: image.sizeBytes,
    ...virtualSize(image, apiVersion),
  }
}

/** The same number under the name that older clients read. */
function virtualSize({ sizeBytes }: ImageSummary, apiVersion: string): object {
  return membersUntil('1.44', apiVersion, { VirtualSize: sizeBytes })
}

/** Where an image is: one of `Copies`, which Docker does not have. */
export function placeJson({ node, state, message }: ImagePlace): object {
  return {
    NodeID: node.id,
    Hostname: node.description.hostname,
    NodeState: node.status.state,
    State: state,
    Message: message,
  }
}

/** `GET /images/{name}/json`. */
export function imageInspectJson(
  image: ImageDetails,
  apiVersion: string,
  places?: readonly ImagePlace[],
): object {
  return {
    Id: image.id,
    RepoTags: image.tags,
    RepoDigests: repositoryDigests(image),
    Parent: '',
    Comment: image.comment,
    Created: image.createdAt,
    Author: image.author,
    Architecture: goArchitecture(image.platform.architecture),
    Variant: image.platform.variant,
    Os: image.platform.os,
    Size: image.sizeBytes,
    ...virtualSize(image, apiVersion),
    Config: configJson(image.config),
    RootFS: { Type: 'layers', Layers: image.layers.map(({ diffId }) => diffId) },
    Metadata: { LastTagTime: '0001-01-01T00:00:00Z' },
    ...(places && { Copies: places.map(placeJson) }),
  }
}

/** What Docker's type for containers has where an image says nothing. */
const NO_CONFIG = {
  Hostname: '',
  Domainname: '',
  User: '',
  AttachStdin: false,
  AttachStdout: false,
  AttachStderr: false,
  Tty: false,
  OpenStdin: false,
  StdinOnce: false,
  Env: null,
  Cmd: null,
  Image: '',
  Volumes: null,
  WorkingDir: '',
  Entrypoint: null,
  OnBuild: null,
  Labels: null,
}

function configJson(config: ImageDetails['config']): object {
  const said = Object.entries(config).filter(([, value]) => value !== null)
  return { ...NO_CONFIG, ...Object.fromEntries(said) }
}

/** `GET /images/{name}/history`. Only the newest step has the image's id and names. */
export function historyJson({ id, tags, history }: ImageDetails): object[] {
  return history.map((step, index) => ({
    Comment: step.comment,
    Created: Math.floor(Date.parse(step.createdAt) / 1000) || 0,
    CreatedBy: step.createdBy,
    Id: index === 0 ? id : '<missing>',
    Size: step.sizeBytes,
    Tags: index === 0 && tags.length > 0 ? tags : null,
  }))
}

/** The repository of a reference: without tag and digest. */
export function repositoryOf(reference: string): string {
  return reference.replace(/@.*$/, '').replace(/:[^:/]*$/, '')
}

function repositoryDigests(image: ImageSummary): string[] {
  return [...new Set(image.tags.map((tag) => `${repositoryOf(tag)}@${image.digest}`))]
}
