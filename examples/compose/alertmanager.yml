# This configuration sends no notifications. Replace it with your own.
route: { receiver: nobody }
receivers: [{ name: nobody }]
