/** The query parameters of `POST /build`. Its body is the build context. */
import { fieldsUnder, type Field } from '../../engine-api/field.ts'

const PURE = { test: 'test/unit/api/build-request.test.ts: every parameter' }

export const BUILD_FIELDS: readonly Field[] = fieldsUnder('', [
  ['dockerfile', 'text', 'path of the Dockerfile in the context'],
  ['t', 'texts', 'names of the image'],
  ['remote', 'text', 'URL of an archive, a Dockerfile or a git repository to use as context'],
  ['q', 'flag', 'prints only the image id, unless the build fails'],
  ['nocache', 'flag', 'does not use the build cache'],
  ['cachefrom', 'texts', 'local images to use as cache'],
  ['pull', 'flag', 'pulls newer versions of base images'],
  ['rm', 'flag', 'containers of steps that succeeded are removed; true when absent'],
  ['forcerm', 'flag', 'also removes the containers of failed steps'],
  ['target', 'text', 'stage to build, with the stages that it needs', { since: 29 }],
  ['platform', 'text', 'platform of the base images', { since: 32 }],
  ['buildargs', 'any', 'values of ARGs; null for one without a value'],
  ['labels', 'labels', 'labels of the image'],
  ['networkmode', 'text', 'network of RUN', PURE],
  ['extrahosts', 'texts', 'lines of /etc/hosts of RUN', PURE],
  ['shmsize', 'integer', 'size of /dev/shm of RUN', PURE],
  ['ulimits', 'any', 'limits of processes of RUN', PURE],
  ['memory', 'integer', 'memory limit of RUN', PURE],
  ['memswap', 'integer', 'memory and swap of RUN', PURE],
  ['cpushares', 'integer', 'cgroup cpu weight of RUN', PURE],
  ['cpuperiod', 'integer', 'CFS period of RUN', PURE],
  ['cpuquota', 'integer', 'CFS quota of RUN', PURE],
  ['cpusetcpus', 'text', 'processors of RUN', PURE],
  ['cpusetmems', 'text', 'memory nodes of RUN', PURE],
  ['cgroupparent', 'text', 'parent of the cgroups of RUN', PURE],
  ['securityopt', 'texts', 'as `--security-opt` of containers, for RUN', PURE],
  ['squash', 'flag', 'merges the layers that the last stage adds to its base image'],
  ['isolation', 'text', 'must be default; other values are for Windows', PURE],
  ['outputs', 'any', '', { refused: 'the classic builder only produces images; use BuildKit, or docker cp' }],
  [
    'session',
    'text',
    'with version 2: the session (`POST /session`) that brings context, secrets and credentials',
    { test: 'test/integration/daemon/buildkit.test.ts' },
  ],
  [
    'version',
    'text',
    "1, the classic builder; 2, BuildKit's progress and session, for clients without buildx",
    { test: 'test/integration/daemon/buildkit.test.ts' },
  ],
])
