post: { path: '/posts/{id}', controller: 'kernel::post' }
