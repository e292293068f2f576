# Zigbee2MQTT with a broker of its own. It runs only on the radiator that has the stick; ./data is replicated all the same.
services:
  zigbee2mqtt:
    image: koenkk/zigbee2mqtt:latest
    restart: unless-stopped
    devices:
      - ${STICK:?its path in /dev/serial/by-id}:/dev/ttyACM0
    ports: [ "8082:8080" ]
    environment:
      ZIGBEE2MQTT_CONFIG_MQTT_SERVER: mqtt://mqtt:1883
      ZIGBEE2MQTT_CONFIG_SERIAL_PORT: /dev/ttyACM0
    volumes:
      - ./data:/app/data
    depends_on: [ mqtt ]

  mqtt:
    image: eclipse-mosquitto:2
    restart: unless-stopped
    ports: [ "1884:1883" ]
    configs:
      - source: mosquitto
        target: /mosquitto/config/mosquitto.conf

configs:
  mosquitto:
    content: |
      listener 1883
      allow_anonymous true
