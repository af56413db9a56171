import { FakeExecutor } from '../../kit/fake-executor.ts'
import { executorCompliance } from './suite.ts'

executorCompliance('the fake one', () =>
  Promise.resolve({
    executor: new FakeExecutor({
      prepare(task) {
        const image = task.spec?.runtime?.$case === 'container' ? task.spec.runtime.value.image : ''
        if (image !== 'busybox') throw new Error(`cannot fetch image ${image}`)
      },
    }),
    image: 'busybox',
    healthChecks: false,
    close: () => Promise.resolve(),
  }),
)
