"""Redis's RDB serialization, as far as DUMP and RESTORE use it.

Modules:
    format          the envelope, and every type except streams
    stream_format   streams
    stream_dump     converts between a stream's rows and its decoded content
    crc64           the checksum
"""
