import { test } from 'node:test'
import { inTask, parseNumbers, surviveOrdeal } from './ordeal.ts'

const ETCDCTL = 'etcdctl --endpoints etcd:2379'

test('etcd with three members keeps every key during an update, a drain and the loss of all nodes', () =>
  surviveOrdeal({
    file: 'etcd.yaml',
    images: ['etcd'],
    services: { etcd: 3 },
    write: (cluster, number) => inTask(cluster, 'etcd', `${ETCDCTL} put key/${number} ${number}`),
    read: (cluster) => inTask(cluster, 'etcd', `${ETCDCTL} get --prefix key/ --print-value-only`).then(parseNumbers),
  }))
