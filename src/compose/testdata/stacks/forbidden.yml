services:
  web:
    image: web:1
    mem_limit: 5m
    volumes_from: [db]
    volume_driver: x
    cpu_shares: 5
